/** `dwcp vm define` and `undefine`. A running VM is not touched. */

import type { DefineOptions, VmSpec } from '../../ports/vms.ts';
import type { DwcpError } from '../../util/errors.ts';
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
  writing: ['catchingUp', 'ended'],
  ended: [],
};

/** The home may report a domain's last state, and then its deletion. */
const DOMAIN_CONFLICTS_MAX = 2;

export class Define extends Procedure<Phase, void> {
  readonly #spec: VmSpec | null;
  readonly #options: DefineOptions;
  /** The domain that had the name when this began. */
  #uuid: string | undefined;
  #conflictCount = 0;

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

  /** A domain's home updates its definition by itself, as just after `virsh undefine`. */
  protected override onDefinitionConflict(error: DwcpError): VmEffects<void> {
    this.#conflictCount += 1;
    const uuid = this.knowledge.domains.get(this.vm)?.spec.uuid;
    const isSameDomain = uuid !== undefined && uuid === this.#uuid;
    return isSameDomain && this.phase === 'writing' && this.#conflictCount <= DOMAIN_CONFLICTS_MAX
      ? this.enter('catchingUp', { type: 'catchUp' })
      : this.fail(error);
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
        this.#uuid ??= uuid;
        if (uuid !== undefined && uuid !== this.#uuid) return this.fail(managedByLibvirtError(vm));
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
