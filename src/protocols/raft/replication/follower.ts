/** The follower's handling of the leader's messages: appends, heartbeats and `timeoutNow`. */
import { assert } from '../../../util/assert.ts';
import type { AppendRequest, Heartbeat, LogIndex, ReplicaId, TimeoutNow } from '../data.ts';
import { startElection } from '../election.ts';
import type { LogPosition } from '../log.ts';
import { clearLostTailIfCovered } from '../lost-tail.ts';
import { acceptQuiescence } from '../quiescence.ts';
import { becomeFollower } from '../role.ts';
import type { ReplicaState } from '../state.ts';
import { advanceFollowerCommit } from './commit.ts';

/** There is one leader per term, so the sender of a leader message in our term is that leader. */
export function recordLeaderContact(state: ReplicaState, from: ReplicaId): void {
  assert(state.role !== 'leader', 'there is one leader in a term');
  becomeFollower(state, state.term, from, 'received a message from the leader');
  state.lastLeaderContactUs = state.nowUs;
  state.postponeElection();
}

export function onAppendRequest(state: ReplicaState, message: AppendRequest): void {
  recordLeaderContact(state, message.from);
  const { log } = state;
  const { previousIndex, previousTerm, entries } = message;
  if (previousIndex < state.commit) {
    // Committed entries match on all replicas, so tell the leader to continue from our commit
    // index.
    return acknowledgeAppend(state, message, state.commit);
  }
  if (!log.matches(previousIndex, previousTerm)) return rejectAppend(state, message);
  const firstMismatchOffset = entries.findIndex(({ index, term }) => !log.matches(index, term));
  const newEntries = firstMismatchOffset < 0 ? [] : entries.slice(firstMismatchOffset);
  const first = newEntries[0];
  if (first !== undefined) {
    if (first.index <= log.lastIndex) state.truncate(first.index);
    state.append(newEntries);
  }
  const lastIndex = previousIndex + entries.length;
  acknowledgeAppend(state, message, lastIndex);
  advanceFollowerCommit(state, Math.min(message.commit, lastIndex));
}

/** Acknowledges entries only once they are durable, so the reply may wait for a write. */
function acknowledgeAppend(state: ReplicaState, message: AppendRequest, matchIndex: number): void {
  const { from: to, round, entries } = message;
  const { term, lastAcknowledgement } = state;
  if (state.lostTailEnd !== null) {
    clearLostTailIfCovered(state, { index: matchIndex, term: state.log.termAt(matchIndex) ?? 0 });
  }
  const isAlreadyAcknowledged =
    lastAcknowledgement.matchIndex === matchIndex &&
    lastAcknowledgement.round === round &&
    lastAcknowledgement.term === term;
  // Do not repeat an identical reply to an append that carries no entries. When the leader needs a
  // fresh reply, it raises the heartbeat round number, so the reply is no longer identical.
  if (isAlreadyAcknowledged && entries.length === 0) return;
  lastAcknowledgement.matchIndex = matchIndex;
  lastAcknowledgement.round = round;
  lastAcknowledgement.term = term;
  const isMatchDurable = matchIndex <= state.log.stableIndex;
  state.send(
    { type: 'appendReply', from: state.id, to, term, round, matchIndex, refused: null },
    isMatchDurable ? 'term' : 'all',
  );
}

function rejectAppend(state: ReplicaState, message: AppendRequest): void {
  const { from: to, round, previousIndex, previousTerm } = message;
  const damaged = state.lostTailEnd !== null;
  const hint = damaged
    ? lastCommittedPosition(state)
    : state.log.lastPossibleMatch(previousIndex, previousTerm);
  const refused = { previousIndex, hintIndex: hint.index, hintTerm: hint.term, damaged };
  state.send(
    { type: 'appendReply', from: state.id, to, term: state.term, round, matchIndex: null, refused },
    'term',
  );
}

export function onHeartbeat(state: ReplicaState, message: Heartbeat): void {
  recordLeaderContact(state, message.from);
  const { from: to, round } = message;
  const quiescenceFields = acceptQuiescence(state, message);
  state.send(
    { type: 'heartbeatReply', from: state.id, to, term: state.term, round, ...quiescenceFields },
    'term',
  );
  detectLostTail(state, message.commit);
  if (state.lostTailEnd !== null) reportLostTail(state, message, state.lostTailEnd.index);
  advanceFollowerCommit(state, Math.min(message.commit, state.log.lastIndex));
}

/**
 * A heartbeat's commit index never exceeds what we have acknowledged. If our log is shorter, its
 * tail was silently lost (a lost write, or a restored backup), so treat it as corrupt.
 */
function detectLostTail(state: ReplicaState, commit: LogIndex): void {
  if (state.lostTailEnd !== null || commit <= state.log.lastIndex) return;
  state.lostTailEnd = { index: commit, term: state.term };
}

/**
 * The last log position that is still trustworthy after corruption, which is the commit index.
 * Entries above it may be stale ones that a lost write had replaced.
 */
function lastCommittedPosition({ log, commit }: ReplicaState): LogPosition {
  return { index: commit, term: log.termAt(commit) ?? 0 };
}

/** Tells the leader that we lost acknowledged entries. It has no other way to find out. */
function reportLostTail(
  state: ReplicaState,
  { from: to, round }: Heartbeat,
  damagedIndex: LogIndex,
): void {
  const { index: hintIndex, term: hintTerm } = lastCommittedPosition(state);
  const refused = { previousIndex: damagedIndex, hintIndex, hintTerm, damaged: true };
  state.send(
    { type: 'appendReply', from: state.id, to, term: state.term, round, matchIndex: null, refused },
    'term',
  );
}

export function onTimeoutNow(state: ReplicaState, message: TimeoutNow): void {
  if (state.leader !== message.from) return;
  startElection(state, 'transfer');
}
