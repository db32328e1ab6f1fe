/** `dwcp vm start` at the agent that took the command: it chooses a host, and asks that host to boot the VM. */

import type { VmPlace } from '../../ports/vms.ts';
import { assert } from '../../util/assert.ts';
import type { Outcome } from '../../util/errors.ts';
import { type Cluster, hostOf } from '../placement/cluster.ts';
import { type Candidate, HostSearch } from './admission.ts';
import { notWanted } from './boot.ts';
import { secondCopy } from './choice.ts';
import { APPLIED_WITHIN_MS, notApplied } from './errors.ts';
import { isRefusedByProgram } from './preparation.ts';
import {
  type HostKnowledge,
  Procedure,
  type ProcedureTransitions,
  trustsPeers,
  type VmEffects,
  type VmInput,
} from './procedure.ts';
import { isRestartWanted } from './restart/wanted.ts';

type Phase =
  | 'catchingUp'
  | 'surveying'
  | 'following'
  | 'admitting'
  | 'freeingName'
  | 'booting'
  | 'awaitingLog';

const TRANSITIONS: ProcedureTransitions<Phase> = {
  new: ['catchingUp'],
  catchingUp: ['surveying', 'ended'],
  surveying: ['following', 'admitting', 'ended'],
  following: ['catchingUp', 'ended'],
  admitting: ['admitting', 'freeingName', 'booting', 'ended'],
  freeingName: ['booting', 'ended'],
  booting: ['admitting', 'freeingName', 'booting', 'awaitingLog', 'ended'],
  awaitingLog: ['ended'],
  ended: [],
};

export class Start extends Procedure<Phase, VmPlace> {
  /** The host that was told to boot the VM, if it came to that. */
  bootedOn: string | null = null;
  readonly #wanted: string | undefined;
  readonly #failedOn: readonly string[] | undefined;
  #search: HostSearch | null = null;
  /** The VM's owner when no host had a process of it. */
  #owner: string | null = null;
  /** The host that is being asked, and then boots the VM. */
  #host = '';
  #hasFollowed = false;

  /** `failedOn` makes it a restart, which avoids the hosts that could not boot the VM. */
  constructor(
    vm: string,
    wanted: string | undefined,
    known: HostKnowledge,
    failedOn?: readonly string[],
  ) {
    super(vm, known, TRANSITIONS);
    this.#wanted = wanted;
    this.#failedOn = failedOn;
  }

  /** A host's program is asked only once that host is chosen, so its refusal comes this late. */
  override step(input: VmInput): VmEffects<VmPlace> {
    if (input.type !== 'failed' || this.#search === null || !isRefusedByProgram(input.error))
      return super.step(input);
    return this.#approach(this.#search.answered(this.#host, { ...input, type: 'refused' }));
  }

  protected advance(phase: Phase | 'new', input: VmInput): VmEffects<VmPlace> {
    const { vm, known } = this;
    const host = this.#host;
    switch (phase) {
      case 'new':
      case 'following':
        return this.enter('catchingUp', { type: 'catchUp' });
      case 'catchingUp': {
        const needs = known.needsOf(vm);
        return needs.ok ? this.enter('surveying', { type: 'survey' }) : this.fail(needs.error);
      }
      case 'surveying':
        assert(input.type === 'surveyed', 'a survey is answered with the cluster');
        return this.#choose(input.cluster);
      case 'admitting':
        assert(this.#search !== null, 'the search has begun');
        return this.#approach(this.#search.answered(host, input));
      case 'freeingName':
        return this.#boot();
      case 'booting':
        if (this.#isApplied()) return this.succeed({ vm, host });
        return this.enter('awaitingLog', { type: 'watchLog', timeoutMs: APPLIED_WITHIN_MS });
      case 'awaitingLog':
        if (this.#isApplied()) return this.succeed({ vm, host });
        return input.type === 'timeout' ? this.fail(notApplied(vm, host)) : [];
    }
  }

  #choose(cluster: Cluster): VmEffects<VmPlace> {
    const { vm, known } = this;
    const needs = known.needsOf(vm);
    if (!needs.ok) return this.fail(needs.error);
    const owner = known.log().get(vm)?.owner ?? null;
    const refusal = secondCopy(vm, owner, cluster);
    if (refusal !== null) return this.fail(refusal);
    const { facts, diskHost, home } = needs.value;
    if (home && !this.#hasFollowed && hostOf(cluster, home) !== undefined) {
      // A `virsh edit` of a moment ago must count.
      this.#hasFollowed = true;
      const request = { type: 'follow', vm } as const;
      return this.enter('following', { type: 'askAll', hosts: [home], request });
    }
    const wanted = this.#wanted ?? (trustsPeers(known) ? (diskHost ?? undefined) : known.self);
    this.#owner = owner;
    this.#search = new HostSearch(facts, cluster, { wanted, avoided: this.#failedOn ?? [] }, known);
    return this.#approach(this.#search.next());
  }

  #approach(candidate: Outcome<Candidate>): VmEffects<VmPlace> {
    if (!candidate.ok) return this.fail(candidate.error);
    const { host, isChosen } = candidate.value;
    this.#host = host;
    if (!isChosen) return this.enter('admitting', { type: 'admit', host });
    const [vm, owner] = [this.vm, this.#owner];
    if (this.#failedOn && !isRestartWanted(vm, this.known)) return this.fail(notWanted(vm));
    if (owner === null || owner === this.#host) return this.#boot();
    return this.enter('freeingName', { type: 'ask', host: owner, request: { type: 'giveUp', vm } });
  }

  #boot(): VmEffects<VmPlace> {
    this.bootedOn = this.#host;
    const request = { type: this.#failedOn ? 'restart' : 'start', vm: this.vm } as const;
    return this.enter('booting', { type: 'ask', host: this.#host, request });
  }

  #isApplied(): boolean {
    return this.known.log().get(this.vm)?.owner === this.#host;
  }
}
