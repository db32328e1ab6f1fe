import assert from 'node:assert/strict';
import { test } from 'node:test';
import { isStatusCurrent } from '../../../src/actors/node/managed-guest.ts';

test('polling of a migrating VM is skipped only while the VM is running in pre-copy', () => {
  const isCurrent = (state: string, phase: string, shownId: string | null = 'm1'): boolean => {
    const managed = { guest: { reference: { name: 'vm' } }, epoch: 1, migrationId: 'm1' };
    const guests = new Map([['vm', { state, epoch: 1, migrationId: shownId }]]);
    const migrations = new Map([['m1', { phase }]]);
    return isStatusCurrent(managed as never, { guests, migrations } as never);
  };
  assert.equal(isCurrent('running', 'precopy'), true);
  assert.equal(isCurrent('running', 'precopy', null), false);
  assert.equal(isCurrent('paused', 'precopy'), false);
  assert.equal(isCurrent('running', 'outcomeUnknown'), false);
});
