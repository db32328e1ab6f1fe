/**
 * The leader's part in a failover. For each VM of a dead host that has a stored definition, it
 * picks another host, which then takes the VM over and restarts it. The dead host remains the owner
 * until then, so a new leader can simply start again.
 */
import { assert } from '../../util/assert.ts';
import { DwcpError } from '../../util/errors.ts';
import type { Cluster } from '../placement/cluster.ts';
import { chooseHost, secondCopy } from './choice.ts';
import {
  type HostKnowledge,
  Procedure,
  type ProcedureTransitions,
  trustsPeers,
  type VmEffects,
  type VmInput,
} from './procedure.ts';

type Phase = 'surveying' | 'makingRoom' | 'vouching' | 'takingOver';

const TRANSITIONS: ProcedureTransitions<Phase> = {
  new: ['surveying', 'ended'],
  surveying: ['makingRoom', 'vouching', 'takingOver', 'ended'],
  makingRoom: ['ended'],
  vouching: ['takingOver', 'ended'],
  takingOver: ['vouching', 'takingOver', 'ended'],
  ended: [],
};

export class Failover extends Procedure<Phase, void> {
  /** The host that will restart the VM, chosen once the state of all hosts has been collected. */
  #target = '';
  #cluster: Cluster | null = null;
  /** The refusals of the targets that lack the VM's storage. */
  readonly #unmounted = new Map<string, DwcpError>();

  constructor(vm: string, known: HostKnowledge) {
    super(vm, known, TRANSITIONS);
  }

  /** Without this, every attempt would choose the same host, whose mount may never come up. */
  override step(input: VmInput): VmEffects<void> {
    const isUnmounted = input.type === 'failed' && input.error.code === 'ERR_DWCP_NOT_MOUNTED';
    if (!isUnmounted || this.#cluster === null) return super.step(input);
    this.#unmounted.set(this.#target, input.error);
    return this.#choose(this.#cluster);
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
        this.#cluster = input.cluster;
        return this.#choose(input.cluster);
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
    // Avoid the destination of an unfinished migration, which may still have a process under the
    // VM's name.
    const avoided = [known.log().get(vm)?.migration?.to ?? '', ...this.#unmounted.keys()];
    const chosen = chooseHost(needs.value.facts, cluster, { avoided }, known);
    const unmounted = this.#unmounted.get(this.#target);
    if (!chosen.ok && unmounted !== undefined) return this.fail(unmounted);
    if (!chosen.ok) return this.#makeRoom(cluster) ?? this.fail(chosen.error);
    this.#target = chosen.value;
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
