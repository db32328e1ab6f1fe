/** What a restarted agent does with a guest that was arriving by post-copy. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { findUsableArrivedGuest } from '../../../src/actors/node/search.ts';
import type { Guest, GuestState } from '../../../src/ports/hypervisor.ts';
import type { ArrivalRecord } from '../../../src/protocols/migration/types.ts';
import { DwcpError, failed, type Outcome, succeeded } from '../../../src/util/errors.ts';

const SILENT = failed(new DwcpError('ERR_DWCP_TIMEOUT', 'QEMU did not answer'));

function fateOf(state: Outcome<GuestState>, hasAllMemory: Outcome<boolean>): string[] {
  const fate: string[] = [];
  const guest: Partial<Guest> = {
    state: (done) => done(state),
    postcopy: { isTransferComplete: (done) => done(hasAllMemory) },
    detach: () => fate.push('detached'),
    kill: (done) => {
      fate.push('killed');
      done(succeeded(undefined));
    },
  };
  const adopt = (_: unknown, done: (found: Outcome<unknown>) => void) => done(succeeded(guest));
  const record = { reference: { kind: 'qemu' }, postcopy: true } as ArrivalRecord;
  findUsableArrivedGuest(new Map([['qemu', { adopt }]]) as never, record, (found) => {
    if (!found.ok) fate.push('silent');
    else fate.push(found.value === null ? 'gone' : 'found');
  });
  return fate;
}

test('after an agent restart, an incoming post-copy VM is kept if it runs or is paused with all its memory', () => {
  assert.deepEqual(fateOf(succeeded('running'), succeeded(false)), ['found']);
  assert.deepEqual(fateOf(succeeded('paused'), succeeded(true)), ['found']);
});

test('after an agent restart, a paused incoming post-copy VM that lacks memory is killed', () => {
  assert.deepEqual(fateOf(succeeded('paused'), succeeded(false)), ['killed', 'gone']);
});

test('after an agent restart, an unresponsive incoming post-copy VM is left alive to be checked again later', () => {
  assert.deepEqual(fateOf(SILENT, succeeded(false)), ['detached', 'silent']);
  assert.deepEqual(fateOf(succeeded('paused'), SILENT), ['detached', 'silent']);
});
