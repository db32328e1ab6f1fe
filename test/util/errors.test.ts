import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DwcpError, type DwcpErrorOptions } from '../../src/util/errors.ts';

function hintOf(message: string, options: DwcpErrorOptions = {}): string {
  return new DwcpError('ERR_DWCP_STORAGE', message, { hint: 'Own.', ...options }).hint ?? '';
}

test('an error that an exhausted limit caused names that limit, whatever the caller suspects', () => {
  assert.match(hintOf('cannot open it', { errno: 'EMFILE' }), /^The process .*LimitNOFILE/);
  assert.match(hintOf('cannot open it', { cause: { code: 'ENFILE' } }), /fs\.file-max/);
  assert.match(hintOf('cannot run qemu: spawn qemu EAGAIN'), /TasksMax/);
  assert.match(hintOf('the agent cannot start a thread (EAGAIN)'), /TasksMax/);
  assert.match(hintOf('qemu_thread_create: Resource temporarily unavailable'), /TasksMax/);
});

test('an error that wraps such an error keeps what it adds to the hint', () => {
  const hint = `It keeps running. ${hintOf('EMFILE')}`;
  assert.equal(hintOf('EMFILE', { hint }), hint);
});

test('a busy lock or socket is no exhausted limit', () => {
  assert.equal(hintOf('Failed to lock byte 100: Resource temporarily unavailable'), 'Own.');
  assert.equal(hintOf('cannot read', { errno: 'EAGAIN', cause: null }), 'Own.');
});
