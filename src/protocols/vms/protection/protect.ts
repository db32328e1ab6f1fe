/** `dwcp vm protect` and `unprotect`. They only mark the definition, and the owner's lease follows. */

import { DwcpError } from '../../../util/errors.ts';
import { undefinedVmError } from '../errors.ts';
import {
  type HostKnowledge,
  Procedure,
  type ProcedureTransitions,
  type VmEffects,
  type VmInput,
} from '../procedure.ts';
import { cannotProtectError } from './obstacles.ts';

type Phase = 'catchingUp' | 'admitting' | 'writing';

const TRANSITIONS: ProcedureTransitions<Phase> = {
  new: ['catchingUp'],
  catchingUp: ['admitting', 'writing', 'ended'],
  admitting: ['admitting', 'writing', 'ended'],
  writing: ['catchingUp', 'ended'],
  ended: [],
};

const CONFLICTS_MAX = 3;

export class SetProtection extends Procedure<Phase, void> {
  readonly #isWanted: boolean;
  /** The first is being asked whether it could start the VM. */
  #targetHosts: string[] = [];
  #firstRefusal: DwcpError | null = null;
  #conflicts = 0;

  constructor(vm: string, isWanted: boolean, knowledge: HostKnowledge) {
    super(vm, knowledge, TRANSITIONS);
    this.#isWanted = isWanted;
  }

  /** A domain's host rewrites its definition after each start and edit. */
  protected override onDefinitionConflict(error: DwcpError): VmEffects<void> {
    if (++this.#conflicts > CONFLICTS_MAX) return this.fail(error);
    return this.enter('catchingUp', { type: 'catchUp' });
  }

  protected advance(phase: Phase | 'new', input: VmInput): VmEffects<void> {
    switch (phase) {
      case 'new':
        return this.enter('catchingUp', { type: 'catchUp' });
      case 'catchingUp':
        return this.#isWanted ? this.#checkObstacles() : this.#write();
      case 'admitting':
        return input.type === 'refused' ? this.#onRefused(input.error) : this.#write();
      case 'writing':
        return this.succeed();
    }
  }

  #checkObstacles(): VmEffects<void> {
    const { vm } = this;
    const { self, log, isDefined, isLinkUpTo, protectionObstacleOf } = this.knowledge;
    const owner = log().get(vm)?.owner;
    if (owner === undefined && !isDefined(vm)) return this.fail(undefinedVmError(vm));
    const obstacle = protectionObstacleOf(vm);
    if (obstacle?.nvramNeighbor) return this.#write();
    if (obstacle !== null) return this.fail(cannotProtectError(vm, obstacle));
    this.#targetHosts = log()
      .hosts.list()
      .map(({ host }) => host)
      .filter((host) => host !== owner && (host === self || isLinkUpTo(host)));
    return this.#askNextHost();
  }

  /** Only another host can tell whether it has the VM's networks, mounts and devices. */
  #askNextHost(): VmEffects<void> {
    const [host] = this.#targetHosts;
    if (host !== undefined) return this.enter('admitting', { type: 'admit', host });
    return this.#firstRefusal === null ? this.#write() : this.fail(this.#firstRefusal);
  }

  #onRefused({ code, message, hint }: DwcpError): VmEffects<void> {
    const host = this.#targetHosts.shift();
    const what = `"${this.vm}" cannot be protected: no other host could start it. On ${host}: ${message}`;
    this.#firstRefusal ??= new DwcpError(code, what, hint === null ? {} : { hint });
    return this.#askNextHost();
  }

  #write(): VmEffects<void> {
    const { vm, knowledge } = this;
    if (knowledge.specOf(vm) === null) return this.fail(undefinedVmError(vm));
    if (knowledge.isProtectionWanted(vm) === this.#isWanted) return this.succeed();
    return this.enter('writing', { type: 'putProtection', isWanted: this.#isWanted });
  }
}
