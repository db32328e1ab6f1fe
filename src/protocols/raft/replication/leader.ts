/** The leader's handling of its followers' replies. */

import { recordPeerRest } from '../quiescence.ts';
import { releasePinned } from '../snapshots/pins.ts';
import { onSnapshotProgress, resumeTransfer } from '../snapshots/transfer.ts';
import type { ReplicaState } from '../state.ts';
import { continueTransfer } from '../succession.ts';
import type { AppendReply, HeartbeatReply, LogIndex, SnapshotReply } from '../types.ts';
import { advanceCommit } from './commit.ts';
import { recordContact } from './heartbeat.ts';
import type { Progress } from './progress.ts';
import { probeForLostAppends, replicateTo } from './replication.ts';

export function onAppendReply(state: ReplicaState, message: AppendReply): void {
  const peer = peerOf(state, message);
  if (peer === null) return;
  recordContact(state, peer, message.round);
  if (message.matchIndex !== null) return onAppendAcknowledged(state, peer, message.matchIndex);
  if (message.refused !== null) onAppendRejected(state, peer, message.refused);
}

export function onHeartbeatReply(state: ReplicaState, message: HeartbeatReply): void {
  const peer = peerOf(state, message);
  if (peer === null) return;
  recordContact(state, peer, message.round);
  recordPeerRest(state, peer, message);
  if (peer.state === 'snapshot') resumeTransfer(state, peer);
  else probeForLostAppends(state, peer);
}

export function onSnapshotReply(state: ReplicaState, message: SnapshotReply): void {
  const peer = peerOf(state, message);
  if (peer === null) return;
  recordContact(state, peer, message.round);
  if (onSnapshotProgress(state, peer, message)) onAppendAcknowledged(state, peer, message.index);
}

/** Null if the sender is no longer a member, or if this replica is not the leader. */
function peerOf(state: ReplicaState, message: { readonly from: number }): Progress | null {
  return state.role === 'leader' ? (state.peers.get(message.from) ?? null) : null;
}

function onAppendAcknowledged(state: ReplicaState, peer: Progress, index: LogIndex): void {
  const sent = peer.transfer;
  const hasAdvanced = peer.acknowledge(index);
  if (sent !== null && peer.transfer === null) releasePinned(state);
  if (hasAdvanced) advanceCommit(state);
  if (state.role !== 'leader') return;
  replicateTo(state, peer);
  continueTransfer(state, peer);
}

/** Handles a rejected append by backing up `nextIndex`, a whole term at a time. */
function onAppendRejected(
  state: ReplicaState,
  peer: Progress,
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
