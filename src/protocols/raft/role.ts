/**
 * Becomes a follower from any role, and cancels whatever the leader or candidate had in progress.
 */

import type { ReplicaId, Term } from './data.ts';
import { dropForwardedReads, dropLeaderReads } from './reads/read-drop.ts';
import { discardUnusedSnapshots } from './snapshots/pins.ts';
import type { ReplicaState } from './state.ts';

export function becomeFollower(
  state: ReplicaState,
  term: Term,
  leader: ReplicaId | null,
  reason: string,
): void {
  const isNewTerm = term > state.term;
  if (isNewTerm) state.setTerm(term, null);
  else if (state.role === 'follower' && state.leader === leader) return;
  const wasLeader = state.role === 'leader';
  state.votes.clear();
  if (wasLeader) {
    state.peers.clear();
    state.uncommittedBytes = 0;
    // Forget when a leader was last heard from, so that we can vote for a successor at once.
    state.lastLeaderContactUs = Number.NEGATIVE_INFINITY;
    state.emit({ type: 'cancelTimer', id: 'heartbeat' });
    discardUnusedSnapshots(state);
  }
  state.changeRole('follower', leader, reason);
  dropLeaderReads(state);
  dropForwardedReads(state);
  endLeadershipTransfer(state, leader);
  state.randomizeElectionTimeout();
}

/** Reports the outcome of a leadership transfer, once the next leader is known. */
function endLeadershipTransfer(state: ReplicaState, leader: ReplicaId | null): void {
  if (state.leadershipTransfer === null || leader === null) return;
  const { to } = state.leadershipTransfer;
  state.leadershipTransfer = null;
  const ok = leader === to;
  const reason = ok ? 'it is the leader now' : `${leader} became leader instead`;
  state.emit({ type: 'transferEnded', to, ok, reason });
}
