/**
 * The leader's side of a snapshot transfer: offer it, learn how much the follower has, and send the
 * rest. Only the follower tracks progress, so a new leader with the same snapshot can resume.
 */
import type { Progress } from '../replication/progress.ts';
import type { ReplicaState } from '../state.ts';
import type { Input, SnapshotReply } from '../types.ts';
import { releasePinned } from './pins.ts';

/** Called when a follower needs entries that have been compacted. */
export function offerSnapshot(state: ReplicaState, peer: Progress): void {
  if (peer.transfer === null) peer.sendSnapshot(state.snapshot, state.nowUs);
  sendOffer(state, peer);
}

/** Repeats the offer after a stall, which means that a chunk, a reply or the offer was lost. */
export function resumeTransfer(state: ReplicaState, peer: Progress): void {
  const { transfer } = peer;
  if (transfer === null) return;
  if (state.nowUs - transfer.lastSentUs < 2 * state.timing.heartbeatUs) return;
  sendOffer(state, peer);
}

function sendOffer(state: ReplicaState, peer: Progress): void {
  const { transfer } = peer;
  if (transfer === null) return;
  transfer.requestedOffset = null;
  transfer.lastSentUs = state.nowUs;
  const { snapshot } = transfer;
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
  peer: Progress,
  message: SnapshotReply,
): boolean {
  if (message.installed) return true;
  const { transfer } = peer;
  if (transfer === null) return false;
  const { snapshot } = transfer;
  if (message.index !== snapshot.index || message.digest !== snapshot.digest) return false;
  const offset = message.receivedBytes;
  if (offset === 0 && transfer.acknowledgedBytes > 0) {
    restartTransfer(state, peer);
    return false;
  }
  transfer.acknowledgedBytes = offset;
  if (offset >= snapshot.sizeBytes || transfer.requestedOffset === offset) return false;
  transfer.requestedOffset = offset;
  transfer.lastSentUs = state.nowUs;
  const lengthBytes = Math.min(state.limits.snapshotChunkBytes, snapshot.sizeBytes - offset);
  state.emit({ type: 'readSnapshot', to: peer.id, snapshot, offset, lengthBytes });
  return false;
}

/**
 * Starts over, because we could not read the snapshot or the follower found a digest mismatch. Our
 * copy may be corrupt, and a newer snapshot may exist by now.
 */
function restartTransfer(state: ReplicaState, peer: Progress): void {
  peer.probeFrom(peer.matchIndex + 1);
  releasePinned(state);
}

export function onSnapshotChunkRead(
  state: ReplicaState,
  input: Extract<Input, { readonly type: 'snapshotRead' }>,
): void {
  const peer = state.peers.get(input.to);
  const transfer = peer?.transfer ?? null;
  if (peer === undefined || transfer === null) return;
  const { snapshot } = transfer;
  if (snapshot.digest !== input.digest || snapshot.index !== input.index) return;
  if (transfer.requestedOffset !== input.offset) return;
  if (input.data === null) return restartTransfer(state, peer);
  transfer.lastSentUs = state.nowUs;
  const { offset, data } = input;
  const { term } = state;
  const { round } = state.reads;
  state.send(
    { type: 'snapshotChunk', from: state.id, to: peer.id, term, snapshot, offset, data, round },
    'term',
  );
}
