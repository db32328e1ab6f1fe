/** `dwcp vm define` and `undefine`. A running VM is not touched. */

import type { DefineOptions, VmSpec } from '../../ports/vms.ts';
import { formatPendingError } from '../ownership/upgrade.ts';
import { isDeletedDomain } from './domains/mirror.ts';
import { managedByLibvirtError, undefinedVmError } from './errors.ts';
import {
  type HostKnowledge,
  Procedure,
  type ProcedureTransitions,
  trustsPeers,
  type VmEffects,
} from './procedure.ts';

type Phase = 'catchingUp' | 'keeping' | 'exempting' | 'writing';

const TRANSITIONS: ProcedureTransitions<Phase> = {
  new: ['catchingUp'],
  keeping: ['exempting', 'writing', 'ended'],
  catchingUp: ['keeping', 'writing', 'ended'],
  exempting: ['writing', 'ended'],
  writing: ['ended'],
  ended: [],
};

export class Define extends Procedure<Phase, void> {
  readonly #spec: VmSpec | null;
  readonly #options: DefineOptions;

  /** `spec` is the VM's new definition; null removes the definition. */
  constructor(
    vm: string,
    spec: VmSpec | null,
    knowledge: HostKnowledge,
    options: DefineOptions = {},
  ) {
    super(vm, knowledge, TRANSITIONS);
    this.#spec = spec;
    this.#options = options;
  }

  protected advance(phase: Phase | 'new'): VmEffects<void> {
    const { vm, knowledge } = this;
    const { autostart, ifHeld } = this.#options;
    const guard = ifHeld && { ifHeld };
    switch (phase) {
      case 'new':
        return this.enter('catchingUp', { type: 'catchUp' });
      case 'catchingUp':
      case 'keeping':
      case 'exempting': {
        if (this.#spec === null && !knowledge.isDefined(vm)) return this.fail(undefinedVmError(vm));
        const uuid = knowledge.domains.get(vm)?.spec.uuid;
        const isInUse = this.#spec !== null || knowledge.log().get(vm) !== null;
        if (uuid !== undefined && isInUse && !isDeletedDomain(vm, knowledge))
          return this.fail(managedByLibvirtError(vm));
        if (uuid !== undefined && phase === 'catchingUp')
          return this.enter('keeping', { type: 'keepDomainDefinition' });
        // libvirt may still have the domain, also on a host that is down.
        if (uuid !== undefined && phase === 'keeping' && trustsPeers(knowledge))
          return this.enter('exempting', { type: 'exemptDomain', uuid, name: vm, ...guard });
        const put = { type: 'putDefinition', spec: this.#spec, ...guard } as const;
        if (!autostart) return this.enter('writing', put);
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
