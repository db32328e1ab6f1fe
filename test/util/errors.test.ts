import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DwcpError, type DwcpErrorOptions } from '../../src/util/errors.ts';

function hintOf(options: DwcpErrorOptions): string {
  return new DwcpError('ERR_DWCP_STORAGE', 'failed', { hint: 'Own.', ...options }).hint ?? '';
}

test('an error that an exhausted limit caused names that limit, whatever the caller suspects', () => {
  assert.match(hintOf({ errno: 'EMFILE' }), /LimitNOFILE/);
  assert.match(hintOf({ cause: { code: 'ENFILE', syscall: 'open' } }), /fs\.file-max/);
  assert.match(hintOf({ cause: { code: 'EAGAIN', syscall: 'spawn qemu' } }), /TasksMax/);
});

test('any other error keeps its own hint', () => {
  for (const cause of [{ code: 'EAGAIN', syscall: 'read' }, { code: 'toString' }, 'text', null])
    assert.equal(hintOf({ cause }), 'Own.');
});
