/**
 * State transfer: fetches a checkpoint chunk by chunk from any replica, verified by its
 * certificate.
 */

import { concatBytes } from '../../../util/concat-bytes.ts';
import { settleExecutedRequests } from '../execution.ts';
import type { PbftState, StateTransfer } from '../state.ts';
import type { Certificate, Digest, MemberId } from '../types.ts';
import { installStableCheckpoint, tryAdoptStableCheckpoint } from './checkpoint.ts';

/**
 * Starts fetching a checkpoint's state from other replicas. The caller must have verified the
 * certificate, and that its digest matches `chunks`.
 */
export function beginStateTransfer(
  state: PbftState,
  source: MemberId,
  certificate: Certificate,
  chunks: readonly Digest[],
): void {
  const { sequence } = certificate.vote;
  if (sequence <= (state.transfer?.certificate.vote.sequence ?? state.lowWatermark)) return;
  const received = new Map(
    [...(state.transfer?.receivedChunks ?? [])].filter(([digest]) => chunks.includes(digest)),
  );
  const repairsDivergedState = sequence <= state.lastExecutedSequence;
  state.transfer = { certificate, chunks, receivedChunks: received, repairsDivergedState, source };
  fetchNextChunkOrFinish(state, state.transfer);
}

/** Retries the transfer with the next replica. */
export function retryStateTransfer(state: PbftState): void {
  const { transfer } = state;
  if (transfer === null) return;
  transfer.source = 1 + (transfer.source % state.members);
  if (transfer.source === state.self) transfer.source = 1 + (transfer.source % state.members);
  fetchNextChunkOrFinish(state, transfer);
}

export function onChunk(state: PbftState, bytes: Uint8Array): void {
  const { transfer } = state;
  if (transfer === null) return;
  const digest = state.digest(bytes);
  if (!transfer.chunks.includes(digest) || transfer.receivedChunks.has(digest)) return;
  transfer.receivedChunks.set(digest, bytes);
  fetchNextChunkOrFinish(state, transfer);
}

function fetchNextChunkOrFinish(
  state: PbftState,
  { chunks, receivedChunks, certificate, source }: StateTransfer,
): void {
  const missing = chunks.find((digest) => !receivedChunks.has(digest));
  if (missing !== undefined) {
    const message = { type: 'fetch', what: 'chunk', digest: missing } as const;
    return state.emit({ type: 'send', to: source, message });
  }
  state.transfer = null;
  // This replica may have caught up by itself in the meantime, and must not roll its state back.
  if (tryAdoptStableCheckpoint(state, certificate)) return;
  const bytes = concatBytes(chunks.flatMap((digest) => receivedChunks.get(digest) ?? []));
  state.machine.restore(bytes);
  state.lastExecutedSequence = certificate.vote.sequence;
  installStableCheckpoint(state, certificate, { state: bytes, chunks });
  settleExecutedRequests(state);
}
