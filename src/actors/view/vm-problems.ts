/** The problems of this host's VMs. They reach every host's status with this host's report. */

import {
  type ReportedVmProblem,
  VM_PROBLEM_CAUSES,
  type VmProblemCause,
} from '../../ports/vm-problems.ts';

export class LocalVmProblems {
  readonly #vmsByCause = new Map(VM_PROBLEM_CAUSES.map((cause) => [cause, new Set<string>()]));
  readonly #onChange: () => void;

  constructor(onChange: () => void) {
    this.#onChange = onChange;
  }

  has(vm: string, cause: VmProblemCause): boolean {
    return this.#vmsByCause.get(cause)?.has(vm) === true;
  }

  causeOf(vm: string): VmProblemCause | null {
    return VM_PROBLEM_CAUSES.find((cause) => this.has(vm, cause)) ?? null;
  }

  /** One for each VM, in the order of the causes. */
  list(): ReportedVmProblem[] {
    return [...this.#vmsByCause].flatMap(([cause, vms]) =>
      [...vms].filter((vm) => this.causeOf(vm) === cause).map((vm) => ({ vm, cause })),
    );
  }

  /** Whoever sets a cause also clears it. */
  set(vm: string, cause: VmProblemCause, applies: boolean): void {
    if (this.has(vm, cause) === applies) return;
    this.#vmsByCause.get(cause)?.[applies ? 'add' : 'delete'](vm);
    this.#onChange();
  }

  /** From now on the cause applies to these VMs, and to no others. */
  setAll(cause: VmProblemCause, vms: ReadonlySet<string>): void {
    for (const vm of [...(this.#vmsByCause.get(cause) ?? []), ...vms])
      this.set(vm, cause, vms.has(vm));
  }
}
