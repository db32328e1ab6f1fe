/**
 * Checkpoints. Every few batches the replicas vote on their state's digest. Once a quorum agrees,
 * the checkpoint is stable and replaces all earlier records.
 */
import { broadcastStatement } from '../broadcast.ts';
import { matchingSignatures } from '../slots.ts';
import type { Checkpoint, PbftState } from '../state.ts';
import type { Certificate, Digest, MemberId, PbftRecord, Vote } from '../types.ts';

export function chunksOf(state: Uint8Array, chunkBytes: number): readonly Uint8Array[] {
  const chunks: Uint8Array[] = [];
  for (let at = 0; at < state.length; at += chunkBytes) {
    chunks.push(state.subarray(at, at + chunkBytes));
  }
  return chunks;
}

/** The root digest of a state whose chunks have these digests. */
export function rootDigestOf(
  digest: (bytes: Uint8Array) => Digest,
  chunks: readonly Digest[],
): Digest {
  return digest(new TextEncoder().encode(chunks.join('\n')));
}

export function takeCheckpoint(state: PbftState, sequence: number): void {
  const bytes = state.machine.encode();
  const chunks = chunksOf(bytes, state.limits.chunkBytes).map(state.digest);
  const vote = { view: 0, sequence, digest: rootDigestOf(state.digest, chunks) };
  state.unstableCheckpoints.set(sequence, { vote, state: bytes, chunks });
  if (!state.isNonVoter) broadcastStatement(state, { type: 'checkpoint', vote });
}

export function onCheckpointVote(
  state: PbftState,
  member: MemberId,
  vote: Vote,
  signature: Uint8Array,
): void {
  const { sequence, digest } = vote;
  // Ignore votes for checkpoints that are already stable or far ahead. If we really lag that far, a
  // peer will send us the checkpoint's certificate instead.
  if (sequence <= state.lowWatermark || sequence > state.lowWatermark + 2 * state.limits.window)
    return;
  let votes = state.checkpointVotes.get(sequence);
  if (votes === undefined) {
    votes = new Map();
    state.checkpointVotes.set(sequence, votes);
  }
  if (!votes.has(member)) votes.set(member, { vote, signature });
  const signatures = matchingSignatures(votes, 0, digest);
  if (signatures.length >= state.quorum) tryAdoptStableCheckpoint(state, { vote, signatures });
}

/**
 * Makes a checkpoint stable. Returns false if this replica lacks that state and must fetch it
 * first.
 */
export function tryAdoptStableCheckpoint(state: PbftState, certificate: Certificate): boolean {
  const { sequence, digest } = certificate.vote;
  if (sequence <= state.lowWatermark) return true;
  const ownCheckpoint = state.unstableCheckpoints.get(sequence);
  if (ownCheckpoint === undefined || ownCheckpoint.vote.digest !== digest) return false;
  installStableCheckpoint(state, certificate, ownCheckpoint);
  return true;
}

export function installStableCheckpoint(
  state: PbftState,
  certificate: Certificate,
  { state: bytes, chunks }: Pick<Checkpoint, 'state' | 'chunks'>,
): void {
  const { sequence } = certificate.vote;
  state.stableCheckpoint = { certificate, state: bytes, chunks };
  // Cancel any state transfer for this checkpoint or an older one. Completing it would set this
  // replica back to a point for which it no longer has the votes.
  if (state.transfer !== null && state.transfer.certificate.vote.sequence <= sequence)
    state.transfer = null;
  state.slots.dropThrough(sequence);
  for (const map of [state.unstableCheckpoints, state.checkpointVotes, state.bufferedPrePrepares]) {
    for (const each of map.keys()) if (each <= sequence) map.delete(each);
  }
  state.equivocationDetector.forget(sequence);
  dropUnreferencedBatches(state);
  state.nextSequence = Math.max(state.nextSequence, sequence + 1);
  state.replaceRecords(recordsForRestart(state));
}

/** Drops every batch that no slot in the window refers to. */
export function dropUnreferencedBatches(state: PbftState): void {
  const referencedDigests = new Set([state.nullDigest]);
  for (const [, { accepted, prepared, commitCertificate }] of state.slots.list()) {
    for (const each of [accepted, prepared, commitCertificate])
      if (each) referencedDigests.add(each.vote.digest);
  }
  for (const { vote } of state.bufferedPrePrepares.values()) referencedDigests.add(vote.digest);
  for (const digest of state.batches.keys())
    if (!referencedDigests.has(digest)) state.batches.delete(digest);
}

/** All records that this replica needs after a restart. */
function recordsForRestart(state: PbftState): readonly PbftRecord[] {
  const { certificate, state: bytes } = state.stableCheckpoint;
  const records: PbftRecord[] = [{ type: 'stable', certificate, state: bytes }];
  if (state.newView !== null) records.push({ type: 'entered', newView: state.newView });
  if (!state.isViewActive) records.push({ type: 'closed', view: state.view });
  if (state.unsentNewView !== null) records.push({ type: 'entered', newView: state.unsentNewView });
  state.persistedBatchDigests.clear();
  for (const [, { accepted, prepared }] of state.slots.list()) {
    for (const { vote } of [accepted, prepared].filter((each) => each !== null)) {
      const batch = state.batches.get(vote.digest);
      if (batch === undefined || batch.length === 0 || state.persistedBatchDigests.has(vote.digest))
        continue;
      state.persistedBatchDigests.add(vote.digest);
      records.push({ type: 'batch', bytes: batch });
    }
    if (accepted !== null) records.push({ type: 'accepted', ...accepted });
    if (prepared !== null) records.push({ type: 'prepared', certificate: prepared });
  }
  return records;
}
