/** A vote together with its sender's signature. */
import type { Certificate, Digest, MemberId, MemberSignature, Vote } from './types.ts';

export interface SignedVote {
  readonly vote: Vote;
  readonly signature: Uint8Array;
}

/**
 * The agreement state of one sequence number. It goes from empty to accepted (PREPARE sent),
 * prepared (COMMIT sent) and committed. A view change may repeat all steps but the last.
 */
export class Slot {
  /**
   * The proposal that this replica accepted in the highest view, with the primary's signature. The
   * signature is null while this replica, as primary, is still signing it.
   */
  accepted: { readonly vote: Vote; readonly signature: Uint8Array | null } | null = null;
  /** The prepared certificate from the highest view. */
  prepared: Certificate | null = null;
  commitCertificate: Certificate | null = null;
  readonly prepares: Map<MemberId, SignedVote> = new Map();
  readonly commits: Map<MemberId, SignedVote> = new Map();
}

export class Slots {
  readonly #slots = new Map<number, Slot>();

  at(sequence: number): Slot {
    let slot = this.#slots.get(sequence);
    if (slot === undefined) {
      slot = new Slot();
      this.#slots.set(sequence, slot);
    }
    return slot;
  }

  find(sequence: number): Slot | null {
    return this.#slots.get(sequence) ?? null;
  }

  /** The slots, sorted by sequence number. */
  list(): readonly (readonly [number, Slot])[] {
    return [...this.#slots].sort(([a], [b]) => a - b);
  }

  dropThrough(sequence: number): void {
    for (const each of this.#slots.keys()) if (each <= sequence) this.#slots.delete(each);
  }
}

/** Keeps each member's vote of the newest view, because older votes no longer count. */
export function keepNewestVote(
  votes: Map<MemberId, SignedVote>,
  member: MemberId,
  newVote: SignedVote,
): void {
  const existingVote = votes.get(member);
  if (existingVote === undefined || existingVote.vote.view < newVote.vote.view)
    votes.set(member, newVote);
}

export function matchingSignatures(
  votes: ReadonlyMap<MemberId, SignedVote>,
  view: number,
  digest: Digest,
): readonly MemberSignature[] {
  const signatures: MemberSignature[] = [];
  votes.forEach(({ vote, signature }, member) => {
    if (vote.view === view && vote.digest === digest) signatures.push({ member, signature });
  });
  return signatures;
}
