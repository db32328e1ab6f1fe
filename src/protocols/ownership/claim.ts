/**
 * Decides whether a host may propose a claim: taking over a VM because an operator asserts that its
 * owner is dead. The operator's command may arrive late, after the VM has been restarted on another
 * host. The claim is conditional on the ownership epoch checked here, so a decision based on stale
 * state has no effect.
 */
import type { VmHistory } from '../../ports/ownership/history.ts';
import type { VmOwnership } from '../../ports/ownership/types.ts';

/**
 * The source of a migration keeps its stopped VM process (the frozen copy) after the switchover.
 * This says whether that copy could safely run again.
 */
export type FrozenCopyStatus =
  /**
   * The VM has run at the destination, so the source's stopped copy is older than the VM's disks
   * and must never run again.
   */
  | 'outdated'
  /**
   * The destination reported that the VM does not run there, and no disk write can be newer than
   * the source's stopped copy of the VM.
   */
  | 'last'
  /**
   * The VM may have run at the destination, but it has no known writable disk, so the source's
   * stopped copy is safe to resume.
   */
  | 'harmless'
  /**
   * The VM may have run at the destination and written to its disks. If the source takes the VM
   * back, it does not resume its stopped copy automatically.
   */
  | 'unknown'
  /**
   * The VM may have written to its disks at the destination, which reports that it does not run
   * there now.
   */
  | 'abandoned'
  /**
   * The VM may have written to its disks at the destination, and the source has taken it back. The
   * operator must choose to resume or discard the source's stopped copy.
   */
  | 'undecided';

/** What becomes of the frozen copy after a claim. The migration that left it decides. */
export type FrozenCopyOutcome = 'none' | 'resumed' | 'undecided';

export interface ClaimFacts {
  readonly self: string;
  readonly entry: VmOwnership;
  readonly history: VmHistory | null;
  /** The host that the operator says is powered off, or null if the operator named no host. */
  readonly from: string | null;
  readonly isHostReachable: (host: string) => boolean;
  /**
   * The state of the stopped VM process that this host kept when it migrated the VM to its current
   * owner; null if there is no such process.
   */
  readonly frozenCopy: FrozenCopyStatus | null;
}

export type ClaimRefusal =
  | { readonly type: 'ownVm' | 'otherOwner' | 'ownerAnswers' | 'stopped' }
  /** The VM got a new owner while the claim waited for the old one to answer. */
  | { readonly type: 'overtaken' }
  /**
   * Both the owner and `absent`, the host from which the VM was taken earlier, are unreachable. It
   * is unclear which of the two the operator knows to be off.
   */
  | { readonly type: 'ambiguous'; readonly absent: string };

export function claimRefusal(facts: ClaimFacts): ClaimRefusal | null {
  const { self, entry, history, from, isHostReachable, frozenCopy } = facts;
  const { owner, by } = entry;
  if (owner === self) return { type: 'ownVm' };
  if (from !== null && from !== owner) return { type: 'otherOwner' };
  if (isHostReachable(owner) && frozenCopy !== 'last' && frozenCopy !== 'abandoned')
    return { type: 'ownerAnswers' };
  // Find the host from which the VM was last taken by a claim. The older log format keeps no
  // history, so there this is known only if the current owner got the VM by that claim.
  const absent =
    history === null && by.type === 'claimed' ? by.from : (history?.claimedFrom ?? null);
  if (from !== null || absent === null || absent === self || absent === owner) return null;
  return isHostReachable(absent) ? null : { type: 'ambiguous', absent };
}
