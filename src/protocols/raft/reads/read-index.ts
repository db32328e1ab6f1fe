/**
 * Serves reads with the guarantee that the caller asks for (Raft thesis, section 6.4).
 *
 * Leases rely on clocks. If a quorum acknowledged a heartbeat round that began at t, each of those
 * voters rejects other candidates for an election timeout T on its own clock. With clock drift of
 * at most r, no other leader can be elected before t + T * (1 - r) / (1 + r) on our clock.
 */

import type { ReadIndexReply, ReadIndexRequest } from '../data.ts';
import { confirmedRoundStartUs, startWaitingReads } from '../replication/heartbeat.ts';
import type { ReplicaState } from '../state.ts';
import type { ReadGuarantee } from '../types.ts';
import { rejectRead } from './read-drop.ts';
import { answerRead } from './read-release.ts';

const PPM_SCALE = 1_000_000;

export function startRead(state: ReplicaState, requestId: number, guarantee: ReadGuarantee): void {
  if (guarantee.kind === 'stale') return answerRead(state, requestId, state.appliedIndex, 'stale');
  if (state.reads.count >= state.limits.waitingReads) {
    return rejectRead(state, requestId, 'tooManyReads');
  }
  if (state.role === 'leader') return readAsLeader(state, requestId, guarantee);
  if (state.leader === null) return rejectRead(state, requestId, 'notLeader');
  // A lease is valid only on the leader's clock, so a follower asks the leader for a read index.
  const deadlineUs = state.nowUs + 2 * state.timing.electionUs;
  state.reads.forwardedReadDeadlinesUs.set(requestId, deadlineUs);
  const { incarnation } = state.reads;
  const { leader: to, term } = state;
  state.send(
    { type: 'readIndexRequest', from: state.id, to, term, incarnation, requestId },
    'term',
  );
}

function readAsLeader(state: ReplicaState, requestId: number, guarantee: ReadGuarantee): void {
  const hasValidLease = guarantee.kind === 'lease' && holdsLease(state, guarantee.maxDriftPpm);
  if (hasValidLease) return answerRead(state, requestId, state.commit, 'lease');
  state.reads.awaitingRound.push({ requestId, from: null });
  startWaitingReads(state);
}

function holdsLease(state: ReplicaState, maxDriftPpm: number): boolean {
  // Reject an invalid clock drift bound: a negative one would make the lease last too long.
  if (!(maxDriftPpm >= 0 && maxDriftPpm < PPM_SCALE)) return false;
  if (state.isReadLeaseRevoked || !state.hasCommittedInTerm) return false;
  const { electionUs, promptElectionUs } = state.timing;
  if (promptElectionUs !== undefined) return false;
  const leaseUs = Math.floor((electionUs * (PPM_SCALE - maxDriftPpm)) / (PPM_SCALE + maxDriftPpm));
  return state.nowUs < confirmedRoundStartUs(state) + leaseUs;
}

/** Handles a follower's request for a read index, with which it serves a linearizable read. */
export function onReadIndexRequest(state: ReplicaState, message: ReadIndexRequest): void {
  const { from, requestId, incarnation } = message;
  if (state.role !== 'leader' || state.reads.count >= state.limits.waitingReads) {
    const { term } = state;
    const reply = {
      type: 'readIndexReply',
      from: state.id,
      to: from,
      term,
      incarnation,
      requestId,
    } as const;
    return state.send({ ...reply, index: null }, 'term');
  }
  state.reads.awaitingRound.push({ requestId, from: { id: from, incarnation } });
  startWaitingReads(state);
}

export function onReadIndexReply(state: ReplicaState, message: ReadIndexReply): void {
  const { reads } = state;
  if (message.incarnation !== reads.incarnation || message.from !== state.leader) return;
  if (!reads.forwardedReadDeadlinesUs.delete(message.requestId)) return;
  if (message.index === null) return rejectRead(state, message.requestId, 'leaderChanged');
  answerRead(state, message.requestId, message.index, 'linearizable');
}

/** Rejects the forwarded reads that timed out because the request or the reply was lost. */
export function expireForwardedReads(state: ReplicaState): void {
  for (const [requestId, deadlineUs] of state.reads.forwardedReadDeadlinesUs) {
    if (deadlineUs > state.nowUs) continue;
    state.reads.forwardedReadDeadlinesUs.delete(requestId);
    rejectRead(state, requestId, 'leaderChanged');
  }
}
