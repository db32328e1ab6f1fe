/**
 * The leader's part in a failover. For each VM of a dead host that has a stored definition, it
 * picks another host, which then takes the VM over and restarts it. The dead host remains the owner
 * until then, so a new leader can simply start again.
 */

import { assert } from '../../util/assert.ts';
import { DwcpError, type Outcome, succeeded } from '../../util/errors.ts';
import { type Cluster, findHostFacts } from '../placement/cluster.ts';
import { type CandidateHost, HostSearch } from './admission.ts';
import { secondCopyRefusal } from './choice.ts';
import { FENCING_FAILED_CODE, NO_FENCING_COMMAND_CODE } from './host-fencer.ts';
import { isRefusedByEmbedder } from './preparation.ts';
import {
  type HostKnowledge,
  Procedure,
  type ProcedureTransitions,
  trustsPeers,
  type VmEffects,
  type VmInput,
} from './procedure.ts';
import { unsafeFailoverError } from './protection/replicas.ts';
import { isStopUnfinished } from './restart/wanted.ts';

type Phase = 'surveying' | 'admitting' | 'droppingCopies' | 'attesting' | 'takingOver';

const NEXT_CANDIDATE_PHASES = [
  'admitting',
  'droppingCopies',
  'attesting',
  'takingOver',
  'ended',
] as const;
const TRANSITIONS: ProcedureTransitions<Phase> = {
  new: ['surveying', 'ended'],
  surveying: NEXT_CANDIDATE_PHASES,
  admitting: NEXT_CANDIDATE_PHASES,
  droppingCopies: ['ended'],
  attesting: ['takingOver', 'ended'],
  takingOver: NEXT_CANDIDATE_PHASES,
  ended: [],
};

export class Failover extends Procedure<Phase, void> {
  #search: HostSearch | null = null;
  /** The host that is being asked, and then restarts the VM. */
  #targetHost = '';
  /** For a VM that stays off, any host that can fence will do. */
  #otherHostsForStop: string[] = [];

  constructor(vm: string, knowledge: HostKnowledge) {
    super(vm, knowledge, TRANSITIONS);
  }

  /**
   * A host reports only when it is told to take over that it cannot fence, or that it
   * has lost a mount. Under Raft, a host whose command failed has already asked the others.
   */
  override step(input: VmInput): VmEffects<void> {
    if (input.type !== 'failed') return super.step(input);
    const { code } = input.error;
    const cannotFence =
      code === NO_FENCING_COMMAND_CODE ||
      (code === FENCING_FAILED_CODE && !trustsPeers(this.knowledge));
    const isTargetUnsuitable = cannotFence || code === 'ERR_DWCP_NOT_MOUNTED';
    if (!isTargetUnsuitable && !isRefusedByEmbedder(input.error)) return super.step(input);
    if (this.#search !== null) return this.#onAdmitAnswer({ ...input, type: 'refused' });
    const host = this.#otherHostsForStop.shift();
    return host === undefined ? super.step(input) : this.#handOverTo(host);
  }

  protected advance(phase: Phase | 'new', input: VmInput): VmEffects<void> {
    switch (phase) {
      case 'new': {
        const refusal = failoverRefusal(this.vm, this.knowledge);
        if (refusal !== null) return this.fail(refusal);
        return this.enter('surveying', { type: 'survey', isAutomaticStart: true });
      }
      case 'surveying':
        assert(input.type === 'surveyed', 'a survey is answered with the cluster');
        return this.#chooseTargetHost(this.#withoutExpiredOwner(input.cluster));
      case 'admitting':
        return this.#onAdmitAnswer(input);
      case 'droppingCopies':
        return this.fail(cancellingHeldMigrationsError(this.vm));
      case 'attesting':
        return this.#requestTakeover();
      case 'takingOver':
        return this.succeed();
    }
  }

  /** A host that cannot renew its lease may still answer, and lists the VM that it has parked. */
  #withoutExpiredOwner(cluster: Cluster): Cluster {
    const { vm, knowledge } = this;
    if (knowledge.expiredRenewalOf(vm) === null) return cluster;
    const owner = knowledge.log().get(vm)?.owner;
    return { ...cluster, hosts: cluster.hosts.filter(({ name }) => name !== owner) };
  }

  #chooseTargetHost(cluster: Cluster): VmEffects<void> {
    const { vm, knowledge } = this;
    const search = failoverSearch(vm, cluster, knowledge);
    if (!search.ok) return this.fail(search.error);
    const refusal = secondCopyRefusal(vm, null, cluster);
    if (refusal !== null) return this.fail(refusal);
    // A VM that stays off needs no free memory.
    if (isStopUnfinished(vm, knowledge)) {
      const hosts = cluster.hosts.map(({ name }) => name);
      this.#otherHostsForStop = hosts.filter((host) => host !== knowledge.self);
      return this.#handOverTo(knowledge.self);
    }
    this.#search = search.value;
    return this.#tryCandidate(this.#search.next(), cluster);
  }

  #onAdmitAnswer(answer: VmInput): VmEffects<void> {
    assert(this.#search !== null, 'the search has begun');
    return this.#tryCandidate(
      this.#search.onAdmitAnswer(this.#targetHost, answer),
      this.#search.cluster,
    );
  }

  #tryCandidate(candidate: Outcome<CandidateHost>, cluster: Cluster): VmEffects<void> {
    if (!candidate.ok) return this.#discardHeldCopies(cluster) ?? this.fail(candidate.error);
    const { host, wasAskedToAdmit } = candidate.value;
    if (wasAskedToAdmit) return this.#handOverTo(host);
    this.#targetHost = host;
    return this.enter('admitting', { type: 'admit', host });
  }

  #handOverTo(host: string): VmEffects<void> {
    const { vm, knowledge } = this;
    this.#targetHost = host;
    if (trustsPeers(knowledge)) return this.#requestTakeover();
    const hosts = knowledge.group().voters.filter((voter) => voter !== this.#targetHost);
    const request = { type: 'vouch', vm, heir: this.#targetHost } as const;
    return this.enter('attesting', { type: 'askAll', hosts, request });
  }

  /** Has the dead host's held copies discarded, for the next attempt. Null if there are none. */
  #discardHeldCopies(cluster: Cluster): VmEffects<void> | null {
    const { vm, knowledge } = this;
    const ownerOf = (name: string): string | undefined => knowledge.log().get(name)?.owner;
    const hosts = cluster.hosts
      .filter(({ heldCopies = {} }) => Object.keys(heldCopies).map(ownerOf).includes(ownerOf(vm)))
      .map(({ name }) => name);
    if (hosts.length === 0) return null;
    return this.enter('droppingCopies', {
      type: 'askAll',
      hosts,
      request: { type: 'dropCopies', vm },
    });
  }

  #requestTakeover(): VmEffects<void> {
    const request = { type: 'inherit', vm: this.vm } as const;
    return this.enter('takingOver', { type: 'ask', host: this.#targetHost, request });
  }
}

/** Why the VM cannot fail over to any host, or null. */
export function failoverRefusal(vm: string, knowledge: HostKnowledge): DwcpError | null {
  const needs = knowledge.needsOf(vm);
  if (!needs.ok) return needs.error;
  const unsafe = unsafeFailoverError(vm, knowledge.volumeRecordOf(vm));
  if (unsafe !== null) return unsafe;
  if (needs.value.diskHost === null) return null;
  return new DwcpError(
    'ERR_DWCP_LOCAL_DISK',
    `"${vm}" cannot fail over: it has local disks or saved memory on "${needs.value.diskHost}"`,
    { hint: 'Bring that host back. Only a VM whose disks are all shared can fail over.' },
  );
}

/** The search for the VM's new host, in a failover and in its rehearsal. */
export function failoverSearch(
  vm: string,
  cluster: Cluster,
  knowledge: HostKnowledge,
): Outcome<HostSearch> {
  const needs = knowledge.needsOf(vm);
  if (!needs.ok) return needs;
  // The destination of an unfinished migration may still have a process under the VM's name. If it
  // does, it refuses to take over.
  const to = knowledge.log().get(vm)?.migration?.to;
  const destinationHoldsCopy =
    to !== undefined && findHostFacts(cluster, to)?.heldCopies?.[vm] !== undefined;
  const preference = destinationHoldsCopy ? { avoidedHosts: [to] } : { lastResort: to };
  return succeeded(new HostSearch(needs.value.facts, cluster, preference, knowledge));
}

function cancellingHeldMigrationsError(vm: string): DwcpError {
  const what = `no host can run "${vm}" yet, so the held migrations of its dead host are being cancelled`;
  return new DwcpError('ERR_DWCP_PLACEMENT', what, {
    hint: 'The failover is tried again shortly.',
  });
}
