/** Whether a VM would run again if its host died now, as far as any host can tell. */

import type { GroupMember } from '../../../ports/group/group.ts';
import type { VmSurvival } from '../../../ports/vms.ts';
import { canAnyFence } from '../fence-coverage.ts';
import type { HostKnowledge } from '../procedure.ts';
import type { HostBoundState, ProtectionObstacle } from './obstacles.ts';

export interface SurvivalFacts
  extends Pick<HostKnowledge, 'log' | 'isProtectionWanted' | 'protectionObstacleOf'> {
  readonly members: readonly GroupMember[];
  readonly hostBoundStateOf: (vm: string) => HostBoundState | null;
  readonly memoryBytesOf: (vm: string) => number;
  readonly countdownMsOf: (vm: string) => number | null;
}

export function survivalOf(vms: readonly string[], facts: SurvivalFacts): readonly VmSurvival[] {
  const hosts = new Hosts(facts.members);
  return vms.map((vm) => {
    const owner = hosts.get(facts.log().get(vm)?.owner);
    const by = owner === undefined ? null : meansOfFailover(vm, owner, hosts, facts);
    const isProtectionWanted = facts.isProtectionWanted(vm);
    const isUncovered = isProtectionWanted && by !== 'lease';
    const obstacle = isUncovered ? facts.protectionObstacleOf(vm) : null;
    const risk = owner && by && hosts.riskWithout(owner, facts.memoryBytesOf(vm));
    const survival = {
      vm,
      wouldSurvive: by !== null && !risk,
      by,
      isProtectionWanted,
      obstacle: isUncovered ? whyNotCovered(obstacle, owner) : null,
      isCoverageDue: isUncovered && obstacle === null && owner !== undefined,
      risk: risk ?? null,
      watchdog: (by === 'lease' && owner?.record?.watchdog) || null,
      countdownMs: facts.countdownMsOf(vm),
    };
    return { ...survival, summary: summarize(survival) };
  });
}

function summarize(survival: Omit<VmSurvival, 'summary'>): string {
  const { by, isProtectionWanted, obstacle, risk, countdownMs } = survival;
  if (countdownMs !== null)
    return countdownMs > 0 ? `in ${Math.ceil(countdownMs / 1000)} s` : 'due';
  if (by !== null) return `by ${by}${risk === null ? '' : ', at risk'}`;
  if (!isProtectionWanted) return 'no';
  return obstacle === null ? 'once it runs' : 'not yet';
}

function meansOfFailover(
  vm: string,
  owner: GroupMember,
  hosts: Hosts,
  { log, hostBoundStateOf }: SurvivalFacts,
): VmSurvival['by'] {
  if (log().hostLeases.covers(vm)) return 'lease';
  const state = hosts.canFence(owner.host) ? hostBoundStateOf(vm) : null;
  if (state === null || state.hasSavedMemory || state.unsafeReplica) return null;
  // Other hosts may have their own copy of a disc.
  return (state.disk ?? state.tpmState ?? state.nvram) === undefined ? 'fencing' : null;
}

function whyNotCovered(
  obstacle: ProtectionObstacle | null,
  owner: GroupMember | undefined,
): string | null {
  if (obstacle !== null) return `${obstacle.reason}. ${obstacle.remedy}`;
  if (owner === undefined) return null;
  const { host, record } = owner;
  return record?.guardProblem === undefined
    ? `the lease of ${host} does not cover it. If that lasts, see the agent's log there`
    : `the guard of ${host} does not work: ${record.guardProblem}`;
}

/** Reads the members once, because a cluster may have thousands of hosts and of VMs. */
class Hosts {
  readonly #live: readonly GroupMember[];
  readonly #canFenceByHost = new Map<string, boolean>();
  readonly #byName: ReadonlyMap<string, GroupMember>;
  readonly #voterCount: number;
  readonly #liveVoters: ReadonlySet<GroupMember>;
  /** Those that take VMs, with the most free memory first. */
  readonly #targets: readonly GroupMember[];

  constructor(members: readonly GroupMember[]) {
    const live = members.filter(
      ({ health, connected }) => health !== 'dead' && connected !== false,
    );
    this.#live = live;
    this.#byName = new Map(members.map((member) => [member.host, member]));
    this.#voterCount = members.filter(({ vote }) => vote === 'yes').length;
    this.#liveVoters = new Set(live.filter(({ vote }) => vote === 'yes'));
    this.#targets = live
      .filter(({ isDrained, isWitness }) => !isDrained && !isWitness)
      .sort((a, b) => freeBytesOf(b) - freeBytesOf(a));
  }

  get(host: string | undefined): GroupMember | undefined {
    return host === undefined ? undefined : this.#byName.get(host);
  }

  canFence(host: string): boolean {
    const can = this.#canFenceByHost.get(host) ?? canAnyFence(this.#live, host);
    this.#canFenceByHost.set(host, can);
    return can;
  }

  riskWithout(owner: GroupMember, memoryBytes: number): string | null {
    const remainingVoters = this.#liveVoters.size - Number(this.#liveVoters.has(owner));
    if (remainingVoters <= this.#voterCount / 2)
      return `the cluster would have no quorum without ${owner.host}`;
    const target = this.#targets.find((each) => each !== owner);
    if (target === undefined) return `no host besides ${owner.host} takes VMs`;
    return freeBytesOf(target) < memoryBytes
      ? `no host besides ${owner.host} has enough free memory`
      : null;
  }
}

/** A host whose report has not arrived yet gets the benefit of the doubt. */
function freeBytesOf({ record }: GroupMember): number {
  return record?.roomBytes ?? Number.MAX_SAFE_INTEGER;
}
