/** The last `guest` event about a VM says what `guests()` returns. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { NodeView } from '../../../src/actors/view/view.ts';
import type { GuestStatus, MigrationStatus } from '../../../src/api.ts';

/** Takes a migration's phases and a VM's polled states. Returns the states that a subscriber hears. */
function statesHeard(...steps: readonly (MigrationStatus['phase'] | 'running' | 'fenced')[]) {
  const view = new NodeView();
  const heard: (string | undefined)[] = [];
  view.events$.subscribe((event) => {
    if (event.type === 'guest') heard.push(event.status?.state);
  });
  for (const step of steps) {
    if (step === 'running' || step === 'fenced')
      view.setGuestStatus({ name: 'vm', state: step } as GuestStatus);
    else
      view.publish({
        migrationId: 'm',
        guest: 'vm',
        side: 'source',
        phase: step,
      } as MigrationStatus);
    assert.equal(heard.at(-1), view.currentGuests()[0]?.state, `after ${step}`);
  }
  return heard;
}

test('a subscriber hears once that the source is frozen, whatever a late poll says', () => {
  const heard = statesHeard('running', 'precopy', 'committing', 'running', 'fenced', 'verifying');
  assert.deepEqual(heard, ['running', 'fenced']);
});

test('a frozen source runs again after an abort, but not after its migration has completed', () => {
  assert.deepEqual(statesHeard('running', 'committing', 'failed'), [
    'running',
    'fenced',
    'running',
  ]);
  assert.deepEqual(statesHeard('running', 'verifying', 'completed'), ['running', 'fenced']);
});
