/** The batches that carry over into a new view: a pure function of the founding VIEW-CHANGEs. */
import type { SignedViewChange } from '../certificate.ts';
import type { Certificate, Digest, Vote } from '../types.ts';

export interface NewViewOrder {
  /** The highest checkpoint that any of them proves. */
  readonly stable: Certificate | null;
  /** Every sequence number above it that may have been committed, and the gaps between. */
  readonly digests: ReadonlyMap<number, Digest>;
}

export function orderOf(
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
    // An older view's certificate may have been overruled since.
    if (vote.view > (latest.get(vote.sequence)?.view ?? 0)) latest.set(vote.sequence, vote);
  }
  const digests = new Map<number, Digest>();
  for (let sequence = low + 1; sequence <= high; sequence += 1) {
    digests.set(sequence, latest.get(sequence)?.digest ?? nullDigest);
  }
  return { stable, digests };
}

/** No certificate went over for places below the checkpoint, so those are closed, also to a member that lacks the checkpoint. */
export function fitsOrder({ stable, digests }: NewViewOrder, { sequence, digest }: Vote): boolean {
  return sequence > (stable?.vote.sequence ?? 0) && (digests.get(sequence) ?? digest) === digest;
}
