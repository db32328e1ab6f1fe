/** The first checks of every message: its sender and its term. */

import type { Message } from './data.ts';
import {
  believesLeaderAlive,
  onPreVoteReply,
  onPreVoteRequest,
  onVoteReply,
  onVoteRequest,
} from './election.ts';
import { onReadIndexReply, onReadIndexRequest } from './reads/read-index.ts';
import { onAppendRequest, onHeartbeat, onTimeoutNow } from './replication/follower.ts';
import { onAppendReply, onHeartbeatReply, onSnapshotReply } from './replication/leader.ts';
import { becomeFollower } from './role.ts';
import { onSnapshotChunk, onSnapshotOffer } from './snapshots/receiver.ts';
import type { ReplicaState } from './state.ts';

export function receive(state: ReplicaState, message: Message): void {
  if (message.to !== state.id || message.from === state.id) return;
  // A pre-vote carries a future term, so it must not change the receiver's term.
  if (message.type === 'preVoteRequest') return onPreVoteRequest(state, message);
  if (message.type === 'preVoteReply' && message.granted) return onPreVoteReply(state, message);
  if (message.term < state.term) return answerStaleTerm(state, message);
  if (message.term > state.term) {
    if (message.type === 'voteRequest' && !message.transfer && believesLeaderAlive(state)) return;
    const leader = isFromLeader(message) ? message.from : null;
    becomeFollower(state, message.term, leader, `${message.from} is in term ${message.term}`);
  }
  dispatch(state, message);
}

function dispatch(state: ReplicaState, message: Message): void {
  switch (message.type) {
    case 'preVoteRequest':
      return;
    case 'preVoteReply':
      return onPreVoteReply(state, message);
    case 'voteRequest':
      return onVoteRequest(state, message);
    case 'voteReply':
      return onVoteReply(state, message);
    case 'appendRequest':
      return onAppendRequest(state, message);
    case 'appendReply':
      return onAppendReply(state, message);
    case 'heartbeat':
      return onHeartbeat(state, message);
    case 'heartbeatReply':
      return onHeartbeatReply(state, message);
    case 'snapshotOffer':
      return onSnapshotOffer(state, message);
    case 'snapshotChunk':
      return onSnapshotChunk(state, message);
    case 'snapshotReply':
      return onSnapshotReply(state, message);
    case 'timeoutNow':
      return onTimeoutNow(state, message);
    case 'readIndexRequest':
      return onReadIndexRequest(state, message);
    case 'readIndexReply':
      return onReadIndexReply(state, message);
  }
}

/**
 * Answers a message from an older term with our term, so that a stale leader steps down. Otherwise
 * a replica with a higher term could never rejoin: it ignores that leader, and the other voters
 * refuse its pre-votes while they have a leader.
 */
function answerStaleTerm(state: ReplicaState, message: Message): void {
  const { from: to } = message;
  const { term } = state;
  if (isFromLeader(message)) {
    state.send(
      { type: 'appendReply', from: state.id, to, term, round: 0, matchIndex: null, refused: null },
      'term',
    );
  } else if (message.type === 'voteRequest') {
    state.send({ type: 'voteReply', from: state.id, to, term, granted: false }, 'term');
  }
}

type LeaderMessage = Extract<
  Message,
  { readonly type: 'appendRequest' | 'heartbeat' | 'snapshotOffer' | 'snapshotChunk' }
>;

export function isFromLeader(message: Message): message is LeaderMessage {
  const { type } = message;
  return (
    type === 'appendRequest' ||
    type === 'heartbeat' ||
    type === 'snapshotOffer' ||
    type === 'snapshotChunk'
  );
}
