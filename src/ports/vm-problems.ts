/** What keeps a VM from doing what was asked of it, as the host that has it reports to all others. */

/** A host reports one cause for each VM: of those that apply, the first in this list. */
export const VM_PROBLEM_CAUSES = [
  'secondCopy',
  'keptCopy',
  'arrivedDifferent',
  'outcomeUnknown',
  'leaseExpired',
  'storageHangs',
  'unresponsive',
  'ioError',
  'panicked',
  'watchdog',
  'internalError',
  'noRecord',
  'unprotected',
  'other',
] as const;

export type VmProblemCause = (typeof VM_PROBLEM_CAUSES)[number];

/** The causes for which QEMU pauses a VM by itself. */
export const VM_FAULTS = ['ioError', 'panicked', 'watchdog', 'internalError'] as const;

export type VmFault = (typeof VM_FAULTS)[number];

/** A VM that does not do what was asked of it. */
export interface ReportedVmProblem {
  readonly vm: string;
  /** One of the [causes](../how-to/monitoring.md#vms-with-a-problem). Later releases may add more. */
  readonly cause: VmProblemCause;
}
