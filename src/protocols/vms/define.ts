/** `dwcp vm define` and `undefine`. A running VM is not touched. */
import type { VmSpec } from '../../ports/vms.ts';
import { isDomain, undefinedVm } from './errors.ts';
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

  /** `spec` is the VM's new definition; null removes the definition. */
  constructor(vm: string, spec: VmSpec | null, known: HostKnowledge) {
    super(vm, known, TRANSITIONS);
    this.#spec = spec;
  }

  protected advance(phase: Phase | 'new'): VmEffects<void> {
    const { vm, known } = this;
    switch (phase) {
      case 'new':
        return this.enter('catchingUp', { type: 'catchUp' });
      case 'catchingUp':
        if (this.#spec === null && !known.isDefined(vm)) return this.fail(undefinedVm(vm));
        if (known.domains.get(vm) !== null && (this.#spec !== null || known.log().get(vm))) {
          return this.fail(isDomain(vm));
        }
        return this.enter('writing', { type: 'putDefinition', spec: this.#spec });
      case 'writing':
        return this.succeed();
    }
  }
}
