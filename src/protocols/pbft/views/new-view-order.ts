/** The batches that carry over into a new view, as a pure function of its VIEW-CHANGE messages. */
import type { SignedViewChange } from '../certificate.ts';
import type { Certificate, Digest, Vote } from '../types.ts';

export interface NewViewOrder {
  /** The highest stable checkpoint in any of the VIEW-CHANGEs. */
  readonly stable: Certificate | null;
  /** The digest for each later sequence number that may have committed. Gaps get the null batch. */
  readonly digests: ReadonlyMap<number, Digest>;
}

export function computeNewViewOrder(
  viewChanges: readonly SignedViewChange[],
  nullDigest: Digest,
): NewViewOrder {
  let stable: Certificate | null = null;
  for (const { viewChange } of viewChanges) {
    const proof = viewChange.stable;
    if ((proof?.vote.sequence ?? 0) > (stable?.vote.sequence ?? 0)) stable = proof;
  }
  const lowWatermark = stable?.vote.sequence ?? 0;
  const highestVoteBySequence = new Map<number, Vote>();
  let highestSequence = lowWatermark;
  for (const { vote } of viewChanges.flatMap(({ viewChange }) => viewChange.prepared)) {
    if (vote.sequence <= lowWatermark) continue;
    highestSequence = Math.max(highestSequence, vote.sequence);
    // The certificate from the highest view wins.
    if (vote.view > (highestVoteBySequence.get(vote.sequence)?.view ?? 0))
      highestVoteBySequence.set(vote.sequence, vote);
  }
  const digests = new Map<number, Digest>();
  for (let sequence = lowWatermark + 1; sequence <= highestSequence; sequence += 1) {
    digests.set(sequence, highestVoteBySequence.get(sequence)?.digest ?? nullDigest);
  }
  return { stable, digests };
}

/**
 * Whether a proposal agrees with the NEW-VIEW that started this view. Sequence numbers up to that
 * NEW-VIEW's checkpoint are always rejected: they are already decided, and the NEW-VIEW does not
 * list their batches, so a faulty primary could propose different ones.
 */
export function agreesWithNewView(
  { stable, digests }: NewViewOrder,
  { sequence, digest }: Vote,
): boolean {
  return sequence > (stable?.vote.sequence ?? 0) && (digests.get(sequence) ?? digest) === digest;
}
