/**
 * Leadership transfer. The leader sends `timeoutNow` to an up-to-date follower, which starts an
 * election at once. From then on the leader serves no reads from its lease, because the message may
 * arrive at any later time and voters do not wait for the lease to expire in that election.
 */
import { assert } from '../../util/assert.ts';
import type { ReplicaId } from './data.ts';
import type { FollowerProgress } from './replication/progress.ts';
import { replicateTo } from './replication/replication.ts';
import type { ReplicaState } from './state.ts';

/** On an operator's request: stops accepting proposals, brings `to` up to date, then hands over. */
export function transferLeadership(state: ReplicaState, to: ReplicaId): void {
  const refuse = (reason: string): void =>
    state.emit({ type: 'transferEnded', to, ok: false, reason });
  if (state.role !== 'leader') return refuse('not the leader');
  if (state.leadershipTransfer !== null) return refuse('another transfer is in progress');
  if (to === state.id) {
    return state.emit({ type: 'transferEnded', to, ok: true, reason: 'it is already the leader' });
  }
  const peer = state.peers.get(to);
  if (peer === undefined || !state.configuration.voters.has(to)) return refuse('not a voter');
  state.leadershipTransfer = { to, deadlineUs: state.nowUs + 2 * state.timing.electionUs };
  continueLeadershipTransfer(state, peer);
}

/** Called after each acknowledgement. Hands over once the transfer's target has caught up. */
export function continueLeadershipTransfer(state: ReplicaState, peer: FollowerProgress): void {
  if (state.leadershipTransfer?.to !== peer.id) return;
  if (peer.matchIndex === state.log.lastIndex) return sendTimeoutNow(state, peer.id);
  replicateTo(state, peer);
}

/** A leader whose transfer passes its deadline keeps leading. */
export function expireLeadershipTransfer(state: ReplicaState): void {
  const { leadershipTransfer } = state;
  if (leadershipTransfer === null || state.nowUs < leadershipTransfer.deadlineUs) return;
  state.leadershipTransfer = null;
  const reason = 'it did not take over in time';
  state.emit({ type: 'transferEnded', to: leadershipTransfer.to, ok: false, reason });
}

/** A leader that must step down asks the most up-to-date voter to take over, without waiting. */
export function handOverLeadership(state: ReplicaState): void {
  let bestSuccessor: FollowerProgress | null = null;
  for (const peer of state.peers.values()) {
    if (!state.configuration.voters.has(peer.id)) continue;
    if (bestSuccessor === null || peer.matchIndex > bestSuccessor.matchIndex) bestSuccessor = peer;
  }
  if (bestSuccessor !== null) sendTimeoutNow(state, bestSuccessor.id);
}

function sendTimeoutNow(state: ReplicaState, to: ReplicaId): void {
  assert(state.role === 'leader', 'only a leader hands over');
  state.isReadLeaseRevoked = true;
  state.send({ type: 'timeoutNow', from: state.id, to, term: state.term }, 'term');
}
