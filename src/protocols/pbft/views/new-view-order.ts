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
  const low = stable?.vote.sequence ?? 0;
  const latest = new Map<number, Vote>();
  let high = low;
  for (const { vote } of viewChanges.flatMap(({ viewChange }) => viewChange.prepared)) {
    if (vote.sequence <= low) continue;
    high = Math.max(high, vote.sequence);
    // The certificate from the highest view wins.
    if (vote.view > (latest.get(vote.sequence)?.view ?? 0)) latest.set(vote.sequence, vote);
  }
  const digests = new Map<number, Digest>();
  for (let sequence = low + 1; sequence <= high; sequence += 1) {
    digests.set(sequence, latest.get(sequence)?.digest ?? nullDigest);
  }
  return { stable, digests };
}

/**
 * Whether a proposal agrees with the NEW-VIEW that started this view. Sequence numbers up to that
 * NEW-VIEW's checkpoint are always rejected: they are already decided, and the NEW-VIEW does not
 * list their batches, so a faulty primary could propose different ones.
 */
export function fitsOrder({ stable, digests }: NewViewOrder, { sequence, digest }: Vote): boolean {
  return sequence > (stable?.vote.sequence ?? 0) && (digests.get(sequence) ?? digest) === digest;
}
