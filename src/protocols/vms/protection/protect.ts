/** `dwcp vm protect` and `unprotect`. They only mark the definition, and the owner's lease follows. */

import type { Guarded } from '../../../ports/lease.ts';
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

type Phase = 'catchingUp' | 'rehearsing' | 'writing';

const TRANSITIONS: ProcedureTransitions<Phase> = {
  new: ['catchingUp'],
  catchingUp: ['rehearsing', 'writing', 'ended'],
  rehearsing: ['writing', 'ended'],
  writing: ['catchingUp', 'ended'],
  ended: [],
};

const CONFLICTS_MAX = 3;

export class SetProtection extends Procedure<Phase, void> {
  readonly #isWanted: boolean;
  readonly #guard: Guarded;
  #conflicts = 0;

  constructor(vm: string, isWanted: boolean, knowledge: HostKnowledge, { ifHeld }: Guarded = {}) {
    super(vm, knowledge, TRANSITIONS);
    this.#isWanted = isWanted;
    this.#guard = ifHeld === undefined ? {} : { ifHeld };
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
      case 'rehearsing':
        return input.type === 'refused' ? this.#onRefused(input.error) : this.#write();
      case 'writing':
        return this.succeed();
    }
  }

  #checkObstacles(): VmEffects<void> {
    const { vm } = this;
    const { log, isDefined, protectionObstacleOf } = this.knowledge;
    const owner = log().get(vm)?.owner;
    if (owner === undefined && !isDefined(vm)) return this.fail(undefinedVmError(vm));
    const obstacle = protectionObstacleOf(vm);
    if (obstacle?.nvramNeighbor) return this.#write();
    if (obstacle !== null) return this.fail(cannotProtectError(vm, obstacle));
    return this.enter('rehearsing', { type: 'rehearse' });
  }

  /** Room and rules are a matter of all VMs together. The column FAILOVER reports them. */
  #onRefused({ code, message, hint }: DwcpError): VmEffects<void> {
    if (code === 'ERR_DWCP_PLACEMENT') return this.#write();
    const what = `"${this.vm}" cannot be protected: no other host could start it. ${message}`;
    return this.fail(new DwcpError(code, what, hint === null ? {} : { hint }));
  }

  #write(): VmEffects<void> {
    const { vm, knowledge } = this;
    if (knowledge.specOf(vm) === null) return this.fail(undefinedVmError(vm));
    if (knowledge.isProtectionWanted(vm) === this.#isWanted) return this.succeed();
    return this.enter('writing', {
      type: 'putProtection',
      isWanted: this.#isWanted,
      ...this.#guard,
    });
  }
}
