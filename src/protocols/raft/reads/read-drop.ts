/**
 * Rejects pending reads when the leader changes. The caller retries and gets a newer read index.
 */
import type { ReplicaState } from '../state.ts';

export function dropLeaderReads(state: ReplicaState): void {
  const { reads } = state;
  for (const { from, requestId } of [...reads.awaitingQuorum, ...reads.awaitingRound]) {
    if (from === null) rejectRead(state, requestId, 'leaderChanged');
  }
  reads.awaitingQuorum = [];
  reads.awaitingRound = [];
}

export function dropForwardedReads(state: ReplicaState): void {
  for (const requestId of state.reads.forwardedReadDeadlinesUs.keys()) {
    rejectRead(state, requestId, 'leaderChanged');
  }
  state.reads.forwardedReadDeadlinesUs.clear();
}

export function rejectRead(
  state: ReplicaState,
  requestId: number,
  code: 'leaderChanged' | 'notLeader' | 'tooManyReads',
): void {
  state.emit({ type: 'readRejected', requestId, code, leader: state.leader });
}
