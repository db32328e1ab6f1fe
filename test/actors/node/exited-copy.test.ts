import assert from 'node:assert/strict';
import { test } from 'node:test';
import { VmClaimRunner } from '../../../src/actors/node/custody/claims.ts';

for (const copy of ['harmless', 'last', 'unknown', 'abandoned', 'undecided']) {
  test(`a migration is notified when its source VM process exits (state of the copy: ${copy})`, () => {
    const received: unknown[] = [];
    const source = {
      frozenCopyState: () => copy,
      ref: { tell: (message: unknown) => received.push(message) },
    };
    const dependencies = {
      guests: new Map([['vm', { hasExited: true }]]),
      sessions: { sourceSessionOf: () => source },
    };
    new VmClaimRunner(dependencies as never).guestExited('vm');
    assert.deepEqual(received, [{ type: 'copyGone' }]);
  });
}
