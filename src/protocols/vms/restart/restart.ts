/**
 * Restarts a VM on this host, if it should run and nobody has stopped it meanwhile. It is an ordinary
 * boot, so the VM gets a new ownership epoch from the log before its process starts.
 */
import { assert } from '../../../util/assert.ts';
import { DwcpError } from '../../../util/errors.ts';
import { shell } from '../../../util/shell.ts';
import type { Cluster } from '../../placement/cluster.ts';
import { bootAction, hostUnavailableRefusal, restartNoLongerWantedError } from '../boot.ts';
import { contestedHostRefusal } from '../concurrent-starts.ts';
import { deletedDomainError, wasDefinedHere } from '../domains/mirror.ts';
import {
  type HostKnowledge,
  Procedure,
  type ProcedureTransitions,
  type VmEffects,
  type VmInput,
} from '../procedure.ts';
import { moreUrgentWaitingVms } from '../urgency.ts';
import { isRestartWanted } from './wanted.ts';

type Phase = 'catchingUp' | 'reading' | 'surveying' | 'booting';

const TRANSITIONS: ProcedureTransitions<Phase> = {
  new: ['catchingUp'],
  reading: ['surveying', 'booting', 'ended'],
  catchingUp: ['reading', 'surveying', 'booting', 'ended'],
  surveying: ['booting', 'ended'],
  booting: ['ended'],
  ended: [],
};

export class Restart extends Procedure<Phase, void> {
  constructor(vm: string, knowledge: HostKnowledge) {
    super(vm, knowledge, TRANSITIONS);
  }

  protected advance(phase: Phase | 'new', input: VmInput): VmEffects<void> {
    const { vm, knowledge } = this;
    switch (phase) {
      case 'new':
        return this.enter('catchingUp', { type: 'catchUp' });
      case 'catchingUp':
        // The log may not have heard of a deletion that came just before a reboot.
        if (wasDefinedHere(vm, knowledge)) return this.enter('reading', { type: 'readDomain' });
        return this.#surveyOrBoot();
      case 'reading': {
        assert(input.type === 'domainRead', 'a read is answered with the domain');
        const isMissing = input.domain?.uuid !== knowledge.domains.get(vm)?.spec.uuid;
        if (isMissing && knowledge.domains.hasLibvirt()) return this.fail(deletedDomainError(vm));
        return this.#surveyOrBoot();
      }
      case 'surveying': {
        assert(input.type === 'surveyed', 'a survey is answered with the cluster');
        const refusal = this.#keptRoomRefusal(input.cluster);
        return refusal === null ? this.#boot() : this.fail(refusal);
      }
      case 'booting':
        return this.succeed();
    }
  }

  #surveyOrBoot(): VmEffects<void> {
    const { vm, knowledge } = this;
    if (moreUrgentWaitingVms(vm, knowledge).length === 0) return this.#boot();
    return this.enter('surveying', {
      type: 'survey',
      isAutomaticStart: true,
      neededHost: knowledge.self,
    });
  }

  #keptRoomRefusal(cluster: Cluster): DwcpError | null {
    const { self, needsOf } = this.knowledge;
    const kept = cluster.keptRoom?.find(({ host }) => host === self);
    const needs = needsOf(this.vm);
    if (kept === undefined || !needs.ok) return null;
    if (contestedHostRefusal(needs.value.facts, self, cluster) === null) return null;
    const what = `"${self}" keeps its room for "${kept.vm}", which is more urgent and has not started yet`;
    return new DwcpError('ERR_DWCP_PLACEMENT', what, {
      hint: `To let "${this.vm}" go first: ${shell`dwcp vm start ${this.vm}`}`,
    });
  }

  #boot(): VmEffects<void> {
    const { vm, knowledge } = this;
    if (!isRestartWanted(vm, knowledge)) return this.fail(restartNoLongerWantedError(vm));
    const hostRefusal = hostUnavailableRefusal(knowledge);
    if (hostRefusal !== null) return this.fail(hostRefusal);
    const spec = knowledge.bootSpec(vm, knowledge.self);
    if (!spec.ok) return this.fail(spec.error);
    return this.enter('booting', { ...bootAction(vm, spec.value, knowledge), isRestart: true });
  }
}
