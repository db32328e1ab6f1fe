/**
 * Decides whether a host may propose an operator's claim. The operator asserts that one host is
 * dead, but the command may arrive late, after the VM has been restarted on another host. The claim
 * is conditional on the epoch checked here, so a decision based on a stale entry has no effect.
 */
import type { VmHistory } from './history/types.ts';
import type { VmOwnership } from './types.ts';

/** What the source of a migration knows about its frozen copy. */
export type FrozenCopy =
  /** The VM has run at the destination since. The copy is older than the VM's disks, and must never run again. */
  | 'outdated'
  /**
   * The destination reported that the VM does not run there, and no disk write can be newer than
   * this copy.
   */
  | 'last'
  /** The VM may have run there, but a claim resumes the copy: the VM has no writable disk that the log knows of. */
  | 'harmless'
  /** The VM may have run there and written to its disks. A claim does not resume the copy. */
  | 'unknown'
  /** As `unknown`, and the destination reported that the VM does not run there now. */
  | 'abandoned'
  /** As `unknown`, and the VM is claimed. The copy waits for the operator's choice. */
  | 'undecided';

export interface ClaimFacts {
  readonly self: string;
  readonly entry: VmOwnership;
  readonly history: VmHistory | null;
  /** The host that the operator knows to be off; null when the claim names none. */
  readonly from: string | null;
  readonly answers: (host: string) => boolean;
  /**
   * The claimant's frozen copy from the migration that gave the VM to its owner; null if there is
   * none.
   */
  readonly copy: FrozenCopy | null;
}

export type ClaimRefusal =
  | { readonly type: 'ownVm' | 'otherOwner' | 'ownerAnswers' }
  /** The VM got a new owner while the claim waited for the old one to answer. */
  | { readonly type: 'overtaken' }
  /**
   * Two hosts are unreachable, and the operator may mean `absent`, from which the VM was already
   * claimed.
   */
  | { readonly type: 'ambiguous'; readonly absent: string };

export function claimRefusal(facts: ClaimFacts): ClaimRefusal | null {
  const { self, entry, history, from, answers, copy } = facts;
  const { owner, by } = entry;
  if (owner === self) return { type: 'ownVm' };
  if (from !== null && from !== owner) return { type: 'otherOwner' };
  if (answers(owner) && copy !== 'last' && copy !== 'abandoned') return { type: 'ownerAnswers' };
  // Before the upgrade entry the log remembers a claim only while the claimant owns the VM.
  const absent =
    history === null && by.type === 'claimed' ? by.from : (history?.claimedFrom ?? null);
  if (from !== null || absent === null || absent === self || absent === owner) return null;
  return answers(absent) ? null : { type: 'ambiguous', absent };
}
