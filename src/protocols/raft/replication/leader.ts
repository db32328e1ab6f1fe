/** The leader's handling of its followers' replies. */

import type { AppendReply, HeartbeatReply, LogIndex, SnapshotReply } from '../data.ts';
import { continueLeadershipTransfer } from '../leadership-transfer.ts';
import { recordPeerQuiescence } from '../quiescence.ts';
import { discardUnusedSnapshots } from '../snapshots/pins.ts';
import { onSnapshotProgress, resendOfferIfStalled } from '../snapshots/transfer.ts';
import type { ReplicaState } from '../state.ts';
import { advanceCommit } from './commit.ts';
import { recordFollowerContact } from './heartbeat.ts';
import type { FollowerProgress } from './progress.ts';
import { probeForLostAppends, replicateTo } from './replication.ts';

export function onAppendReply(state: ReplicaState, message: AppendReply): void {
  const peer = peerOf(state, message);
  if (peer === null) return;
  recordFollowerContact(state, peer, message.round);
  if (message.matchIndex !== null) return onAppendAcknowledged(state, peer, message.matchIndex);
  if (message.refused !== null) onAppendRejected(state, peer, message.refused);
}

export function onHeartbeatReply(state: ReplicaState, message: HeartbeatReply): void {
  const peer = peerOf(state, message);
  if (peer === null) return;
  recordFollowerContact(state, peer, message.round);
  recordPeerQuiescence(state, peer, message);
  if (peer.state === 'snapshot') resendOfferIfStalled(state, peer);
  else probeForLostAppends(state, peer);
}

export function onSnapshotReply(state: ReplicaState, message: SnapshotReply): void {
  const peer = peerOf(state, message);
  if (peer === null) return;
  recordFollowerContact(state, peer, message.round);
  if (onSnapshotProgress(state, peer, message)) onAppendAcknowledged(state, peer, message.index);
}

/** Null if the sender is no longer a member, or if this replica is not the leader. */
function peerOf(state: ReplicaState, message: { readonly from: number }): FollowerProgress | null {
  return state.role === 'leader' ? (state.peers.get(message.from) ?? null) : null;
}

function onAppendAcknowledged(state: ReplicaState, peer: FollowerProgress, index: LogIndex): void {
  const snapshotTransfer = peer.snapshotTransfer;
  const hasAdvanced = peer.acknowledge(index);
  if (snapshotTransfer !== null && peer.snapshotTransfer === null) discardUnusedSnapshots(state);
  if (hasAdvanced) advanceCommit(state);
  if (state.role !== 'leader') return;
  replicateTo(state, peer);
  continueLeadershipTransfer(state, peer);
}

/** Handles a rejected append by backing up `nextIndex`, a whole term at a time. */
function onAppendRejected(
  state: ReplicaState,
  peer: FollowerProgress,
  refusal: NonNullable<AppendReply['refused']>,
): void {
  const { previousIndex, hintIndex, hintTerm, damaged } = refusal;
  // A follower with a corrupt log has lost entries that it acknowledged, so lower its `matchIndex`.
  if (damaged) peer.matchIndex = Math.min(peer.matchIndex, hintIndex);
  if (peer.state === 'snapshot' || previousIndex <= peer.matchIndex) return;
  if (peer.state === 'probe' && previousIndex !== peer.nextIndex - 1) return;
  const { index } = state.log.lastPossibleMatch(Math.min(hintIndex, previousIndex), hintTerm);
  peer.probeFrom(index + 1);
  replicateTo(state, peer);
}

/** The link broke and appends in flight are lost, so probe for the follower's position again. */
export function onPeerUnreachable(state: ReplicaState, id: number): void {
  const peer = state.peers.get(id);
  if (peer?.state === 'replicate') peer.probeFrom(peer.matchIndex + 1);
}
