/** `dwcp vm release` of a domain: hands it back to this host's libvirt, whole. */
import { DwcpError } from '../../../util/errors.ts';
import { unconfirmedStartError } from '../../recovery/unconfirmed.ts';
import {
  type HostKnowledge,
  Procedure,
  type ProcedureTransitions,
  trustsPeers,
  type VmEffects,
} from '../procedure.ts';
import { mayStillRun } from '../restart/wanted.ts';
import { homeHostOf } from './knowledge.ts';
import { isDeletedDomain } from './mirror.ts';

type Phase = 'catchingUp' | 'installing' | 'disarming' | 'exempting' | 'removing' | 'releasing';

const TRANSITIONS: ProcedureTransitions<Phase> = {
  new: ['catchingUp'],
  catchingUp: ['installing', 'removing', 'ended'],
  installing: ['disarming', 'exempting', 'removing', 'ended'],
  disarming: ['exempting', 'removing', 'ended'],
  exempting: ['removing', 'ended'],
  removing: ['catchingUp', 'releasing', 'ended'],
  releasing: ['ended'],
  ended: [],
};

export class ReleaseDomain extends Procedure<Phase, void> {
  #removalAttempts = 0;

  constructor(vm: string, knowledge: HostKnowledge) {
    super(vm, knowledge, TRANSITIONS);
  }

  /** Right after a migration this host updates the definition, which may overtake one removal. */
  protected override onDefinitionConflict(error: DwcpError): VmEffects<void> {
    return this.#removalAttempts === 1
      ? this.enter('catchingUp', { type: 'catchUp' })
      : this.fail(error);
  }

  protected advance(phase: Phase | 'new'): VmEffects<void> {
    const { vm, knowledge } = this;
    if (phase === 'new') return this.enter('catchingUp', { type: 'catchUp' });
    if (phase === 'removing') return this.#letGo();
    if (phase === 'releasing') return this.succeed();
    const refusal = this.#refusal();
    if (refusal !== null) return this.fail(refusal);
    const uuid = knowledge.domains.get(vm)?.spec.uuid ?? '';
    if (phase === 'catchingUp' && this.#removalAttempts === 0) {
      // After a claim, the log has the only definition that can be reached.
      const type = isDeletedDomain(vm, knowledge) ? 'keepDomainDefinition' : 'installDomain';
      return this.enter('installing', { type });
    }
    // libvirt would start it at the next boot, although nobody has confirmed its disks.
    if (phase === 'installing' && unconfirmedStartError(vm, knowledge.log()) !== null)
      return this.enter('disarming', { type: 'setAutostart', autostart: false });
    if ((phase === 'installing' || phase === 'disarming') && trustsPeers(knowledge))
      return this.enter('exempting', { type: 'exemptDomain', uuid, name: null });
    this.#removalAttempts += 1;
    return this.enter('removing', { type: 'putDefinition', spec: null });
  }

  #letGo(): VmEffects<void> {
    const { vm, knowledge } = this;
    if (knowledge.hasProcess(vm)) return this.enter('releasing', { type: 'releaseGuest' });
    const isOwnedInVain =
      knowledge.log().get(vm)?.owner === knowledge.self &&
      !mayStillRun(vm, knowledge) &&
      !knowledge.isStartingOrAdopting(vm);
    if (!isOwnedInVain) return this.succeed();
    return this.enter('releasing', { type: 'unregister', isConfirmedOff: false });
  }

  #refusal(): DwcpError | null {
    const { vm, knowledge } = this;
    const spec = knowledge.domains.get(vm)?.spec;
    const entry = knowledge.log().get(vm);
    if (entry?.migration || knowledge.isMigrating(vm)) {
      const hint = 'Wait until the migration has ended, or cancel it.';
      return new DwcpError('ERR_DWCP_GUEST_STATE', `"${vm}" is migrating`, { hint });
    }
    const host = entry?.owner ?? (spec && homeHostOf(spec, knowledge.log().histories.get(vm)));
    if (spec !== undefined && host === knowledge.self) return null;
    const hint = `Release it on ${host ?? 'the host where it last ran'}.`;
    const what = `the domain "${vm}" is not on "${knowledge.self}"`;
    return new DwcpError('ERR_DWCP_NOT_OWNER', what, { hint });
  }
}
