/**
 * The leader's side of a snapshot transfer: offer it, learn how much the follower has, and send the
 * rest. Only the follower tracks progress, so a new leader with the same snapshot can resume.
 */

import type { SnapshotReply } from '../data.ts';
import type { FollowerProgress } from '../replication/progress.ts';
import type { ReplicaState } from '../state.ts';
import type { Input } from '../types.ts';
import { discardUnusedSnapshots } from './pins.ts';

/** Called when a follower needs entries that have been compacted. */
export function offerSnapshot(state: ReplicaState, peer: FollowerProgress): void {
  if (peer.snapshotTransfer === null) peer.beginSnapshotTransfer(state.snapshot, state.nowUs);
  sendOffer(state, peer);
}

/** Repeats the offer after a stall, which means that a chunk, a reply or the offer was lost. */
export function resendOfferIfStalled(state: ReplicaState, peer: FollowerProgress): void {
  const { snapshotTransfer } = peer;
  if (snapshotTransfer === null) return;
  if (state.nowUs - snapshotTransfer.lastSentUs < 2 * state.timing.heartbeatUs) return;
  sendOffer(state, peer);
}

function sendOffer(state: ReplicaState, peer: FollowerProgress): void {
  const { snapshotTransfer } = peer;
  if (snapshotTransfer === null) return;
  snapshotTransfer.requestedOffset = null;
  snapshotTransfer.lastSentUs = state.nowUs;
  const { snapshot } = snapshotTransfer;
  const { round } = state.reads;
  state.send(
    { type: 'snapshotOffer', from: state.id, to: peer.id, term: state.term, snapshot, round },
    'term',
  );
}

/**
 * Handles a reply by reading the next chunk. Returns true once the follower has the whole snapshot.
 */
export function onSnapshotProgress(
  state: ReplicaState,
  peer: FollowerProgress,
  message: SnapshotReply,
): boolean {
  if (message.installed) return true;
  const { snapshotTransfer } = peer;
  if (snapshotTransfer === null) return false;
  const { snapshot } = snapshotTransfer;
  if (message.index !== snapshot.index || message.digest !== snapshot.digest) return false;
  const offset = message.receivedBytes;
  if (offset === 0 && snapshotTransfer.acknowledgedBytes > 0) {
    restartSnapshotTransfer(state, peer);
    return false;
  }
  snapshotTransfer.acknowledgedBytes = offset;
  if (offset >= snapshot.sizeBytes || snapshotTransfer.requestedOffset === offset) return false;
  snapshotTransfer.requestedOffset = offset;
  snapshotTransfer.lastSentUs = state.nowUs;
  const lengthBytes = Math.min(state.limits.snapshotChunkBytes, snapshot.sizeBytes - offset);
  state.emit({ type: 'readSnapshot', to: peer.id, snapshot, offset, lengthBytes });
  return false;
}

/**
 * Starts over, because we could not read the snapshot or the follower found a digest mismatch. Our
 * copy may be corrupt, and a newer snapshot may exist by now.
 */
function restartSnapshotTransfer(state: ReplicaState, peer: FollowerProgress): void {
  peer.probeFrom(peer.matchIndex + 1);
  discardUnusedSnapshots(state);
}

export function onSnapshotChunkRead(
  state: ReplicaState,
  input: Extract<Input, { readonly type: 'snapshotRead' }>,
): void {
  const peer = state.peers.get(input.to);
  const transfer = peer?.snapshotTransfer ?? null;
  if (peer === undefined || transfer === null) return;
  const { snapshot } = transfer;
  if (snapshot.digest !== input.digest || snapshot.index !== input.index) return;
  if (transfer.requestedOffset !== input.offset) return;
  if (input.data === null) return restartSnapshotTransfer(state, peer);
  transfer.lastSentUs = state.nowUs;
  const { offset, data } = input;
  const { term } = state;
  const { round } = state.reads;
  state.send(
    { type: 'snapshotChunk', from: state.id, to: peer.id, term, snapshot, offset, data, round },
    'term',
  );
}
