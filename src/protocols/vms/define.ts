/** `dwcp vm define` and `undefine`. A running VM is not touched. */

import type { VmSpec } from '../../ports/vms.ts';
import { formatPendingError } from '../ownership/upgrade.ts';
import { managedByLibvirtError, undefinedVmError } from './errors.ts';
import {
  type HostKnowledge,
  Procedure,
  type ProcedureTransitions,
  type VmEffects,
} from './procedure.ts';

type Phase = 'catchingUp' | 'writing';

const TRANSITIONS: ProcedureTransitions<Phase> = {
  new: ['catchingUp'],
  catchingUp: ['writing', 'ended'],
  writing: ['ended'],
  ended: [],
};

export class Define extends Procedure<Phase, void> {
  readonly #spec: VmSpec | null;
  readonly #autostart: boolean;

  /** `spec` is the VM's new definition; null removes the definition. */
  constructor(vm: string, spec: VmSpec | null, knowledge: HostKnowledge, autostart = false) {
    super(vm, knowledge, TRANSITIONS);
    this.#spec = spec;
    this.#autostart = autostart;
  }

  protected advance(phase: Phase | 'new'): VmEffects<void> {
    const { vm, knowledge } = this;
    switch (phase) {
      case 'new':
        return this.enter('catchingUp', { type: 'catchUp' });
      case 'catchingUp': {
        if (this.#spec === null && !knowledge.isDefined(vm)) return this.fail(undefinedVmError(vm));
        if (
          knowledge.domains.get(vm) !== null &&
          (this.#spec !== null || knowledge.log().get(vm))
        ) {
          return this.fail(managedByLibvirtError(vm));
        }
        const put = { type: 'putDefinition', spec: this.#spec } as const;
        if (!this.#autostart) return this.enter('writing', put);
        const { format, upgrade } = knowledge.log();
        // Autostart acts on the history of a VM.
        return format.hasHistories
          ? this.enter('writing', { ...put, autostart: true })
          : this.fail(formatPendingError('set autostart', upgrade.hostsBlockingUpgrade()));
      }
      case 'writing':
        return this.succeed();
    }
  }
}
