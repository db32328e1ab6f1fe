/** A replica's first step after it is created or restarted. */
import { assert } from '../../util/assert.ts';
import { applyCommittedEntries } from './apply.ts';
import type { ReplicaState } from './state.ts';

export function start(state: ReplicaState): void {
  assert(!state.isStarted, 'a replica starts once');
  state.isStarted = true;
  // Act as if we had just heard from a leader, and so refuse votes for one election timeout. A
  // leader's read lease may rely on a heartbeat that we acknowledged just before the crash.
  if (state.term > 0 && state.timing.promptElectionUs === undefined)
    state.lastLeaderContactUs = state.nowUs;
  state.randomizeElectionTimeout();
  applyCommittedEntries(state);
  const { partialSnapshot } = state;
  if (
    partialSnapshot !== null &&
    partialSnapshot.bytesIssuedToDisk === partialSnapshot.snapshot.sizeBytes
  ) {
    partialSnapshot.phase = 'verifying';
    state.emit({ type: 'verifySnapshot', snapshot: partialSnapshot.snapshot });
  }
}
