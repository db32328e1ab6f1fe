/**
 * `dwcp host claim`: takes over and restarts the VMs of a dead host, one after another. Every claim
 * names that host, so a VM that has failed over meanwhile is left alone.
 */
import type { DwcpError, Outcome } from '../../util/errors.ts';
import { frozenCopyUndecidedError } from '../migration/source/claimed-copy.ts';

export interface ClaimHostStep {
  readonly type: 'claim' | 'start';
  readonly vm: string;
}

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

/**
 * Yields each command for the agent of `self`, and takes its outcome. A failure stops only that VM.
 *
 * `idleVms` belong to `self` already and do not run. If an earlier claim of one timed out and took
 * effect later, repeating it succeeds, and the VM is started. The others are refused, and skipped.
 */
export function* claimAndStartVms(
  self: string,
  vms: readonly string[],
  onVmResult: (result: VmClaimResult) => void,
  idleVms: readonly string[] = [],
): Generator<ClaimHostStep, void, Outcome<ClaimStepResult>> {
  for (const vm of [...vms, ...idleVms]) {
    const claimOutcome = yield { type: 'claim', vm };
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
