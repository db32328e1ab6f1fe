/**
 * `dwcp host claim`: takes over and restarts the VMs of a dead host, one after another. Every claim
 * names that host, so a VM that has failed over meanwhile is left alone. So is one that was stopped.
 */
import type { DwcpError, Outcome } from '../../util/errors.ts';
import { frozenCopyUndecidedError } from '../migration/source/claimed-copy.ts';

export type ClaimHostStep =
  | { readonly type: 'claim'; readonly vm: string; readonly unlessStopped: true }
  | { readonly type: 'start'; readonly vm: string };

/** The fields of a claim's receipt, or of a start's, that decide what follows. */
export interface ClaimStepResult {
  readonly resumed?: boolean;
  readonly isCopyUndecided?: boolean;
  readonly host?: string;
}

export interface VmClaimResult {
  readonly vm: string;
  readonly isClaimed: boolean;
  /** Where the VM runs now, or null. */
  readonly host: string | null;
  readonly error: DwcpError | null;
}

/** The part of an agent's status that decides which VMs to claim. */
interface ClaimantStatus {
  readonly node: string;
  readonly owners: readonly { readonly vm: string; readonly owner: string }[];
  readonly guests: readonly { readonly name: string; readonly state: string }[];
}

/** The VMs that an agent's host owns but does not run. A claim that timed out leaves such a VM. */
export function idleVmsOf({ node, owners, guests }: ClaimantStatus): readonly string[] {
  const running = new Set(guests.flatMap(({ name, state }) => (state === 'running' ? name : [])));
  return owners.flatMap(({ vm, owner }) => (owner === node && !running.has(vm) ? vm : []));
}

/**
 * Yields each command for the agent of `self`, and takes its outcome. A failure stops only that VM.
 * The agent accepts a claim of one of its `idleVms` only if it repeats one that timed out, so a
 * refusal of these is no failure.
 */
export function* claimAndStartVms(
  self: string,
  vms: readonly string[],
  onVmResult: (result: VmClaimResult) => void,
  idleVms: readonly string[] = [],
): Generator<ClaimHostStep, void, Outcome<ClaimStepResult>> {
  for (const vm of [...vms, ...idleVms]) {
    const claimOutcome = yield { type: 'claim', vm, unlessStopped: true };
    const isRefused = !claimOutcome.ok && !claimOutcome.error.isRetryable;
    if (isRefused && idleVms.includes(vm)) continue;
    const baseResult = { vm, isClaimed: claimOutcome.ok, host: null, error: null };
    if (!claimOutcome.ok) onVmResult({ ...baseResult, error: claimOutcome.error });
    else if (claimOutcome.value.isCopyUndecided)
      onVmResult({ ...baseResult, error: frozenCopyUndecidedError(vm) });
    else if (claimOutcome.value.resumed) onVmResult({ ...baseResult, host: self });
    else {
      const started = yield { type: 'start', vm };
      onVmResult({
        ...baseResult,
        ...(started.ok ? { host: started.value.host ?? null } : { error: started.error }),
      });
    }
  }
}
