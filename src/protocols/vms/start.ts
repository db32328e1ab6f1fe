/** `dwcp vm start` at the agent that took the command: it chooses a host, and asks that host to boot the VM. */

import type { VmPlace } from '../../ports/vms.ts';
import { assert } from '../../util/assert.ts';
import { DwcpError, type Outcome } from '../../util/errors.ts';
import { type Cluster, findHostFacts } from '../placement/cluster.ts';
import { type CandidateHost, HostSearch } from './admission.ts';
import { restartNoLongerWantedError, stoppedDuringStartRefusal } from './boot.ts';
import { chooseHost, diskHostUnreachableError, secondCopyRefusal } from './choice.ts';
import {
  backoffMs,
  isHostTaken,
  withOwnChoices,
  withoutUnregisteredStarts,
} from './concurrent-starts.ts';
import {
  LOCAL_LOG_APPLY_TIMEOUT_MS,
  logConfirmationTimeoutError,
  startObstacleText,
} from './errors.ts';
import type { BootConsent } from './lost-state.ts';
import { isRefusedByEmbedder } from './preparation.ts';
import {
  type BootRequest,
  type HostKnowledge,
  Procedure,
  type ProcedureTransitions,
  trustsPeers,
  type VmEffects,
  type VmInput,
} from './procedure.ts';
import { isOffAfterClaim, isRestartWanted, wouldStopChangeState } from './restart/wanted.ts';

type Phase =
  | 'catchingUp'
  | 'surveying'
  | 'following'
  | 'backingOff'
  | 'admitting'
  | 'freeingName'
  | 'booting'
  | 'awaitingLog';

const TRANSITIONS: ProcedureTransitions<Phase> = {
  new: ['catchingUp'],
  catchingUp: ['surveying', 'ended'],
  surveying: ['following', 'backingOff', 'admitting', 'ended'],
  following: ['catchingUp', 'ended'],
  backingOff: ['catchingUp'],
  admitting: ['admitting', 'freeingName', 'booting', 'ended'],
  freeingName: ['booting', 'ended'],
  booting: ['admitting', 'freeingName', 'booting', 'backingOff', 'awaitingLog', 'ended'],
  awaitingLog: ['ended'],
  ended: [],
};

/** How often a start gives way to others. */
const BACKOFFS_MAX = 16;
/** After this many, any host that the rules allow will do, even if it is no longer the best. */
const BACKOFFS_FOR_BEST_HOST_MAX = 12;

export class Start extends Procedure<Phase, VmPlace> {
  /** The host that was told to boot the VM, if it came to that. */
  bootHost: string | null = null;
  readonly #requestedHost: string | undefined;
  readonly #failedHosts: readonly string[] | undefined;
  readonly #consent: BootConsent;
  #search: HostSearch | null = null;
  /** The VM's owner when no host had a process of it. */
  #ownerWithoutProcess: string | null = null;
  /** The host that is being asked, and then boots the VM. */
  #candidateHost = '';
  #hasSyncedDefinition = false;
  /** A domain stays where it last ran, if it can. */
  #home: string | undefined;
  #backoffs = 0;
  /** Neither the operator nor a disk has named the host. */
  #isChoiceFree = false;
  /** As in `BootAction`. The next host cannot tell that a stop came while an earlier one prepared. */
  #isCancellableByStop = false;
  #wasOffAfterClaim = false;

  /** `failedHosts` makes it a restart, which avoids the hosts that could not boot the VM. */
  constructor(
    vm: string,
    wanted: string | undefined,
    knowledge: HostKnowledge,
    { failedHosts, ...consent }: BootConsent & { readonly failedHosts?: readonly string[] } = {},
  ) {
    super(vm, knowledge, TRANSITIONS);
    this.#requestedHost = wanted;
    this.#failedHosts = failedHosts;
    this.#consent = consent;
  }

  /** A host's program is asked only once that host is chosen, so its refusal comes this late. */
  override step(input: VmInput): VmEffects<VmPlace> {
    if (input.type !== 'failed' || this.#search === null) return super.step(input);
    if (isHostTaken(input.error) && this.#backoffs < BACKOFFS_MAX) return this.#backOff();
    if (!isRefusedByEmbedder(input.error)) return super.step(input);
    return this.#tryCandidate(
      this.#search.onAdmitAnswer(this.#candidateHost, { ...input, type: 'refused' }),
    );
  }

  /** Nothing tries again to start a claimed VM, so every host's status has to say why it is off. */
  protected override fail(error: DwcpError): VmEffects<VmPlace> {
    if (!this.#wasOffAfterClaim) return super.fail(error);
    return [{ type: 'publishObstacle', obstacle: startObstacleText(error) }, ...super.fail(error)];
  }

  protected advance(phase: Phase | 'new', input: VmInput): VmEffects<VmPlace> {
    const { vm, knowledge } = this;
    const host = this.#candidateHost;
    switch (phase) {
      case 'new':
      case 'following':
      case 'backingOff':
        return this.enter('catchingUp', { type: 'catchUp' });
      case 'catchingUp': {
        this.#isCancellableByStop ||= wouldStopChangeState(vm, knowledge);
        this.#wasOffAfterClaim ||= isOffAfterClaim(vm, knowledge);
        const needs = knowledge.needsOf(vm);
        if (!needs.ok) return this.fail(needs.error);
        const isAutomaticStart = this.#failedHosts !== undefined;
        return this.enter('surveying', { type: 'survey', isAutomaticStart });
      }
      case 'surveying':
        assert(input.type === 'surveyed', 'a survey is answered with the cluster');
        return this.#chooseBootHost(withOwnChoices(vm, input.cluster, knowledge));
      case 'admitting':
        assert(this.#search !== null, 'the search has begun');
        return this.#tryCandidate(this.#search.onAdmitAnswer(host, input));
      case 'freeingName':
        return this.#boot();
      case 'booting':
        if (this.#isStartInLocalLog()) return this.succeed({ vm, host });
        return this.enter('awaitingLog', {
          type: 'watchLog',
          timeoutMs: LOCAL_LOG_APPLY_TIMEOUT_MS,
        });
      case 'awaitingLog':
        if (this.#isStartInLocalLog()) return this.succeed({ vm, host });
        return input.type === 'timeout' ? this.fail(logConfirmationTimeoutError(vm, host)) : [];
    }
  }

  #chooseBootHost(cluster: Cluster): VmEffects<VmPlace> {
    const { vm, knowledge } = this;
    const needs = knowledge.needsOf(vm);
    if (!needs.ok) return this.fail(needs.error);
    const owner = knowledge.log().get(vm)?.owner ?? null;
    const refusal = secondCopyRefusal(vm, owner, cluster);
    if (refusal !== null) return this.fail(withFailoverObstacle(refusal, vm, knowledge));
    const { facts, diskHost, home } = needs.value;
    if (home && !this.#hasSyncedDefinition && findHostFacts(cluster, home) !== undefined) {
      // A `virsh edit` of a moment ago must count.
      this.#hasSyncedDefinition = true;
      const request = { type: 'follow', vm } as const;
      return this.enter('following', { type: 'askAll', hosts: [home], request });
    }
    const wanted =
      this.#requestedHost ?? (trustsPeers(knowledge) ? (diskHost ?? undefined) : knowledge.self);
    if (wanted === diskHost && findHostFacts(cluster, diskHost) === undefined)
      return this.fail(diskHostUnreachableError(vm, diskHost, knowledge));
    this.#ownerWithoutProcess = owner;
    this.#isChoiceFree = wanted === undefined;
    this.#home = home ?? undefined;
    const avoidedHosts = this.#failedHosts ?? [];
    const preference = { requestedHost: wanted, avoidedHosts, firstChoice: this.#home };
    this.#search = new HostSearch(facts, cluster, preference, knowledge);
    const candidate = this.#search.next();
    const mayFindHostLater =
      !candidate.ok &&
      this.#backoffs < BACKOFFS_MAX &&
      chooseHost(facts, withoutUnregisteredStarts(cluster, knowledge), preference, knowledge).ok;
    return mayFindHostLater ? this.#backOff() : this.#tryCandidate(candidate);
  }

  #backOff(): VmEffects<VmPlace> {
    const timeoutMs = backoffMs(this.vm, this.#backoffs);
    this.#backoffs += 1;
    return this.enter('backingOff', { type: 'wait', timeoutMs });
  }

  #tryCandidate(candidate: Outcome<CandidateHost>): VmEffects<VmPlace> {
    if (!candidate.ok) return this.fail(candidate.error);
    const { host, wasAskedToAdmit } = candidate.value;
    this.#candidateHost = host;
    if (!wasAskedToAdmit) return this.enter('admitting', { type: 'admit', host, ...this.#consent });
    const [vm, owner] = [this.vm, this.#ownerWithoutProcess];
    if (this.#failedHosts && !isRestartWanted(vm, this.knowledge))
      return this.fail(restartNoLongerWantedError(vm));
    const stopRefusal = this.#isCancellableByStop
      ? stoppedDuringStartRefusal(vm, this.knowledge)
      : null;
    if (stopRefusal !== null) return this.fail(stopRefusal);
    if (owner === null || owner === this.#candidateHost) return this.#boot();
    return this.enter('freeingName', { type: 'ask', host: owner, request: { type: 'giveUp', vm } });
  }

  #boot(): VmEffects<VmPlace> {
    this.bootHost = this.#candidateHost;
    const type = this.#failedHosts ? 'restart' : 'start';
    const request = { type, vm: this.vm, ...this.#consent, ...this.#vmCountLimit() } as const;
    return this.enter('booting', { type: 'ask', host: this.#candidateHost, request });
  }

  #vmCountLimit(): Pick<BootRequest, 'vmCountMax'> {
    if (this.#candidateHost === this.#home) return {};
    if (!this.#isChoiceFree || this.#backoffs >= BACKOFFS_FOR_BEST_HOST_MAX) return {};
    assert(this.#search !== null, 'the search has begun');
    return { vmCountMax: findHostFacts(this.#search.cluster, this.#candidateHost)?.vms.length };
  }

  #isStartInLocalLog(): boolean {
    return this.knowledge.log().get(this.vm)?.owner === this.#candidateHost;
  }
}

/** The refusal advises a claim, after which a start would meet the same obstacle as the failover. */
function withFailoverObstacle(refusal: DwcpError, vm: string, knowledge: HostKnowledge): DwcpError {
  const log = knowledge.log();
  const obstacle = log.wantedVmStates.startObstacleByVm.get(vm);
  const isOwnerDead = knowledge.deadHosts().includes(log.get(vm)?.owner ?? '');
  if (obstacle === undefined || !isOwnerDead || !knowledge.canFailOver(vm)) return refusal;
  return new DwcpError(refusal.code, `${refusal.message}, and its failover waits: ${obstacle}`, {
    hint: `It fails over by itself once that is fixed. If only the proof that its host is off is missing: ${refusal.hint}`,
  });
}
