/** Answers libvirt's hook. Success lets the domain start. It never calls libvirt, which is waiting. */

import type { DomainStartQuery } from '../../../ports/domains.ts';
import { DwcpError } from '../../../util/errors.ts';
import { type HookVerdictFacts, hookVerdict, isPreparedDestination } from '../../libvirt/hook.ts';
import { unconfirmedStartError } from '../../recovery/unconfirmed.ts';
import { hostUnavailableRefusal } from '../boot.ts';
import {
  type HostKnowledge,
  Procedure,
  type ProcedureTransitions,
  trustsPeers,
  type VmEffects,
  type VmInput,
} from '../procedure.ts';
import { wouldStopChangeState } from '../restart/wanted.ts';
import { homeHostOf } from './knowledge.ts';
import { isInstalledHere, wasDefinedHere } from './mirror.ts';

type Phase = 'catchingUp' | 'renaming' | 'awaitingExit' | 'placing' | 'registering';

const TRANSITIONS: ProcedureTransitions<Phase> = {
  new: ['catchingUp', 'ended'],
  renaming: ['placing', 'registering', 'ended'],
  catchingUp: ['renaming', 'awaitingExit', 'placing', 'registering', 'ended'],
  awaitingExit: ['placing', 'registering', 'ended'],
  placing: ['placing', 'registering', 'ended'],
  registering: ['ended'],
  ended: [],
};

/** How long a start right after `virsh destroy` waits for this agent to notice the exit. */
const EXIT_DETECTION_TIMEOUT_MS = 5_000;
const DEFINITION_WRITE_ATTEMPTS_MAX = 3;

export class AdmitDomainStart extends Procedure<Phase, void> {
  readonly #startQuery: DomainStartQuery;
  #definitionWriteAttempts = 0;
  #isCancellableByStop = false;

  constructor(question: DomainStartQuery, knowledge: HostKnowledge) {
    super(question.name, knowledge, TRANSITIONS);
    this.#startQuery = question;
  }

  /** The periodic look at the domain may write the same definition first. */
  protected override onDefinitionConflict(error: DwcpError): VmEffects<void> {
    return this.#definitionWriteAttempts < DEFINITION_WRITE_ATTEMPTS_MAX
      ? this.#admitOrRefuse(false)
      : this.fail(error);
  }

  protected advance(phase: Phase | 'new', input: VmInput): VmEffects<void> {
    const { self, log } = this.knowledge;
    switch (phase) {
      case 'new':
        // An applied `prepare` is the quorum's word already, and the QEMU that it lets in cannot
        // run before the commit.
        if (isPreparedDestination(this.#startQuery, { self, ownership: log().get(this.vm) })) {
          return this.succeed();
        }
        return this.enter('catchingUp', { type: 'catchUp' });
      case 'catchingUp':
        return this.#followRename() ?? this.#admitOrRefuse(true);
      case 'renaming':
        return this.#admitOrRefuse(false);
      case 'awaitingExit':
        return input.type !== 'timeout' && this.knowledge.hasProcess(this.vm)
          ? []
          : this.#admitOrRefuse(false);
      case 'placing':
        return input.type === 'done' ? this.#admitOrRefuse(false) : [];
      case 'registering':
        return input.type === 'done' ? this.succeed() : [];
    }
  }

  /** libvirt has one domain for each UUID, so another name on its home is a `virsh domrename`. */
  #followRename(): VmEffects<void> | null {
    const { vm: to, knowledge } = this;
    const from = knowledge.domains.vmOfUuid(this.#startQuery.uuid) ?? to;
    if (from === to || !trustsPeers(knowledge) || !wasDefinedHere(from, knowledge)) return null;
    return this.enter('renaming', { type: 'renameDomain', from, to });
  }

  #admitOrRefuse(mayWait: boolean): VmEffects<void> {
    const { self, log, hasProcess } = this.knowledge;
    const { uuid } = this.#startQuery;
    const vm = this.knowledge.domains.vmOfUuid(uuid);
    const spec = vm === null ? undefined : this.knowledge.domains.get(vm)?.spec;
    if (vm === null || spec === undefined) {
      if (this.knowledge.domains.mayBeLost(uuid)) return this.fail(lostAdoptionError(this.vm));
      const adopter = this.knowledge.domains.adoptingHostOf(uuid) ?? self;
      return adopter === self ? this.succeed() : this.fail(beingAdoptedError(this.vm, adopter));
    }
    const home = homeHostOf(spec, log().histories.get(vm));
    const isStarting = this.knowledge.domains.isStarting(vm);
    const facts: HookVerdictFacts = {
      self,
      vm,
      ownership: log().get(vm),
      currentDefinitionHost: home,
      isAgentStartingIt: isStarting,
    };
    const verdict = hookVerdict(this.#startQuery, facts);
    if (verdict.type === 'allow') return this.succeed();
    if (verdict.type === 'refuse') return this.fail(verdict.error);
    const unconfirmedRefusal = unconfirmedStartError(vm, log());
    if (unconfirmedRefusal !== null) return this.fail(unconfirmedRefusal);
    const hostRefusal = hostUnavailableRefusal(this.knowledge);
    if (hostRefusal !== null) return this.fail(hostRefusal);
    this.#isCancellableByStop ||= wouldStopChangeState(vm, this.knowledge);
    if (mayWait && hasProcess(vm)) {
      return this.enter('awaitingExit', { type: 'watchLog', timeoutMs: EXIT_DETECTION_TIMEOUT_MS });
    }
    const epoch = log().histories.get(vm)?.lastEpoch ?? 0;
    if (spec.epoch < epoch && trustsPeers(this.knowledge)) {
      this.#definitionWriteAttempts += 1;
      // After a short run only the history names this home, and a registration overwrites that.
      const isInstalled = isInstalledHere(vm, this.knowledge) || undefined;
      const domain = {
        spec: { ...spec, host: self, epoch, isInstalled },
        autostart: this.knowledge.hasAutostart(vm),
      };
      return this.enter('placing', { type: 'putDomain', domain });
    }
    return this.enter('registering', {
      type: 'expectDomain',
      isCancellableByStop: this.#isCancellableByStop,
    });
  }
}

function lostAdoptionError(vm: string): DwcpError {
  const what = `the cluster managed "${vm}" before its recovery, so it may run on a host that missed that`;
  return new DwcpError('ERR_DWCP_NOT_OWNER', what, {
    hint: 'Run "dwcp host rejoin" on each such host, or remove it: dwcp group remove HOST --host-is-fenced',
  });
}

function beingAdoptedError(vm: string, adopter: string): DwcpError {
  return new DwcpError('ERR_DWCP_NOT_OWNER', `"${adopter}" is adopting "${vm}"`, {
    hint: 'If that adoption has failed, try again in a minute.',
  });
}
