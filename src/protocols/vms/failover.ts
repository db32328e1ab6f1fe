/**
 * The leader's part in a failover. For each VM of a dead host that has a stored definition, it
 * picks another host, which then takes the VM over and restarts it. The dead host remains the owner
 * until then, so a new leader can simply start again.
 */

import { assert } from '../../util/assert.ts';
import { DwcpError, type Outcome } from '../../util/errors.ts';
import type { Cluster } from '../placement/cluster.ts';
import { hostOf } from '../placement/cluster.ts';
import { type Candidate, HostSearch } from './admission.ts';
import { secondCopy } from './choice.ts';
import { COMMAND_FAILED, NO_COMMAND } from './fence.ts';
import { isRefusedByProgram } from './preparation.ts';
import {
  type HostKnowledge,
  Procedure,
  type ProcedureTransitions,
  trustsPeers,
  type VmEffects,
  type VmInput,
} from './procedure.ts';

type Phase = 'surveying' | 'admitting' | 'makingRoom' | 'vouching' | 'takingOver';

const NEXT_CANDIDATE = ['admitting', 'makingRoom', 'vouching', 'takingOver', 'ended'] as const;
const TRANSITIONS: ProcedureTransitions<Phase> = {
  new: ['surveying', 'ended'],
  surveying: ['admitting', 'makingRoom', 'ended'],
  admitting: NEXT_CANDIDATE,
  makingRoom: ['ended'],
  vouching: ['takingOver', 'ended'],
  takingOver: NEXT_CANDIDATE,
  ended: [],
};

export class Failover extends Procedure<Phase, void> {
  #search: HostSearch | null = null;
  /** The host that is being asked, and then restarts the VM. */
  #target = '';

  constructor(vm: string, known: HostKnowledge) {
    super(vm, known, TRANSITIONS);
  }

  /**
   * A host reports only when it is told to take over that it cannot fence, or, in an older release,
   * that it lacks a mount. Under Raft, a host whose command failed has already asked the others.
   */
  override step(input: VmInput): VmEffects<void> {
    if (input.type !== 'failed' || this.#search === null) return super.step(input);
    if (isRefusedByProgram(input.error)) return this.#answered({ ...input, type: 'refused' });
    const { code } = input.error;
    const cannotFence =
      code === NO_COMMAND || (code === COMMAND_FAILED && !trustsPeers(this.known));
    const isUnfit = cannotFence || code === 'ERR_DWCP_NOT_MOUNTED';
    return isUnfit ? this.#answered({ ...input, type: 'refused' }) : super.step(input);
  }

  protected advance(phase: Phase | 'new', input: VmInput): VmEffects<void> {
    switch (phase) {
      case 'new': {
        const needs = this.known.needsOf(this.vm);
        if (!needs.ok) return this.fail(needs.error);
        if (needs.value.diskHost === null) return this.enter('surveying', { type: 'survey' });
        return this.fail(
          new DwcpError(
            'ERR_DWCP_LOCAL_DISK',
            `"${this.vm}" cannot fail over: it has local disks on "${needs.value.diskHost}"`,
            { hint: 'Bring that host back. Only a VM whose disks are all shared can fail over.' },
          ),
        );
      }
      case 'surveying':
        assert(input.type === 'surveyed', 'a survey is answered with the cluster');
        return this.#choose(input.cluster);
      case 'admitting':
        return this.#answered(input);
      case 'makingRoom':
        return this.fail(roomMade(this.vm));
      case 'vouching':
        return this.#handOver();
      case 'takingOver':
        return this.succeed();
    }
  }

  #choose(cluster: Cluster): VmEffects<void> {
    const { vm, known } = this;
    const needs = known.needsOf(vm);
    if (!needs.ok) return this.fail(needs.error);
    const refusal = secondCopy(vm, null, cluster);
    if (refusal !== null) return this.fail(refusal);
    // The destination of an unfinished migration may still have a process under the VM's name. If it
    // does, it refuses to take over.
    const to = known.log().get(vm)?.migration?.to;
    const holdsCopy = to !== undefined && hostOf(cluster, to)?.heldCopies?.[vm] !== undefined;
    const wish = holdsCopy ? { avoided: [to] } : { lastResort: to };
    this.#search = new HostSearch(needs.value.facts, cluster, wish, known);
    return this.#approach(this.#search.next(), cluster);
  }

  #answered(answer: VmInput): VmEffects<void> {
    assert(this.#search !== null, 'the search has begun');
    return this.#approach(this.#search.answered(this.#target, answer), this.#search.cluster);
  }

  #approach(candidate: Outcome<Candidate>, cluster: Cluster): VmEffects<void> {
    if (!candidate.ok) return this.#makeRoom(cluster) ?? this.fail(candidate.error);
    const { vm, known } = this;
    const { host, isChosen } = candidate.value;
    this.#target = host;
    if (!isChosen) return this.enter('admitting', { type: 'admit', host });
    if (trustsPeers(known)) return this.#handOver();
    const hosts = known.group().voters.filter((voter) => voter !== this.#target);
    const request = { type: 'vouch', vm, heir: this.#target } as const;
    return this.enter('vouching', { type: 'askAll', hosts, request });
  }

  /** Has the dead host's held copies discarded, for the next attempt. Null if there are none. */
  #makeRoom(cluster: Cluster): VmEffects<void> | null {
    const { vm, known } = this;
    const ownerOf = (name: string): string | undefined => known.log().get(name)?.owner;
    const hosts = cluster.hosts
      .filter(({ heldCopies = {} }) => Object.keys(heldCopies).map(ownerOf).includes(ownerOf(vm)))
      .map(({ name }) => name);
    if (hosts.length === 0) return null;
    return this.enter('makingRoom', { type: 'askAll', hosts, request: { type: 'dropCopies', vm } });
  }

  #handOver(): VmEffects<void> {
    const request = { type: 'inherit', vm: this.vm } as const;
    return this.enter('takingOver', { type: 'ask', host: this.#target, request });
  }
}

function roomMade(vm: string): DwcpError {
  const what = `no host can run "${vm}" yet, so the held migrations of its dead host are being cancelled`;
  return new DwcpError('ERR_DWCP_PLACEMENT', what, {
    hint: 'The failover is tried again shortly.',
  });
}
