/**
 * Whether a VM would run again if its host died now. Where it would run is the answer of a rehearsal
 * of that failover (`../rehearsal/`). This adds what would prove the host dead, and the quorum.
 */

import type { GroupMember } from '../../../ports/group/group.ts';
import type { VmSurvival } from '../../../ports/vms.ts';
import { shell } from '../../../util/shell.ts';
import { isQuorum } from '../../ownership/suspension.ts';
import { canAnyFence } from '../fence-coverage.ts';
import type { HostKnowledge } from '../procedure.ts';
import { isStopping } from '../restart/wanted.ts';
import type { HostBoundState, ProtectionObstacle } from './obstacles.ts';

export interface RehearsedVm {
  readonly vm: string;
  /** Why no host would run it. Absent if one would. */
  readonly reason?: string | undefined;
  readonly hint?: string | undefined;
}

export interface SurvivalFacts
  extends Pick<HostKnowledge, 'log' | 'isProtectionWanted' | 'protectionObstacleOf'> {
  readonly members: readonly GroupMember[];
  readonly hostBoundStateOf: (vm: string) => HostBoundState | null;
  readonly rehearsalOf: (vm: string) => RehearsedVm | null;
  readonly countdownMsOf: (vm: string) => number | null;
}

type Risk = Pick<VmSurvival, 'risk' | 'riskCause'>;

const NO_RISK: Risk = { risk: null, riskCause: null };
const SUSPENDED = { reason: 'failover is suspended', remedy: 'See: dwcp status' } as const;

export function survivalOf(vms: readonly string[], facts: SurvivalFacts): readonly VmSurvival[] {
  const hosts = new Hosts(facts.members);
  const suspension = facts.log().suspension.isActive ? SUSPENDED : null;
  return vms.map((vm) => {
    const owner = hosts.get(facts.log().get(vm)?.owner);
    const by = owner === undefined ? null : meansOfFailover(vm, owner, hosts, facts);
    const isProtectionWanted = facts.isProtectionWanted(vm);
    const isUncovered = isProtectionWanted && by !== 'lease';
    const obstacle = isUncovered ? (facts.protectionObstacleOf(vm) ?? suspension) : null;
    const { risk, riskCause } = owner && by ? riskOf(vm, owner, hosts, facts) : NO_RISK;
    const survival = {
      vm,
      wouldSurvive: by !== null && risk === null,
      by,
      isProtectionWanted,
      obstacle: isUncovered ? whyNotCovered(obstacle, owner) : null,
      isCoverageDue: isUncovered && obstacle === null && owner !== undefined,
      risk,
      riskCause,
      isCheckDue: by !== null && risk === null && facts.rehearsalOf(vm) === null,
      watchdog: (by === 'lease' && owner?.record?.watchdog) || null,
      countdownMs: facts.countdownMsOf(vm),
    };
    const isSuspended = riskCause === 'suspended' || obstacle === SUSPENDED;
    return { ...survival, summary: isSuspended ? 'suspended' : summarize(survival) };
  });
}

function summarize(survival: Omit<VmSurvival, 'summary'>): string {
  const { by, isProtectionWanted, obstacle, risk, riskCause, isCheckDue, countdownMs } = survival;
  if (riskCause === 'stopping') return 'no';
  const atRisk = risk === null ? '' : ', at risk';
  if (countdownMs !== null)
    return `${countdownMs > 0 ? `in ${Math.ceil(countdownMs / 1000)} s` : 'due'}${atRisk}`;
  if (by !== null) return `by ${by}${isCheckDue ? ', unchecked' : atRisk}`;
  if (!isProtectionWanted) return 'no';
  return obstacle === null ? 'once it runs' : 'not yet';
}

function riskOf(vm: string, owner: GroupMember, hosts: Hosts, facts: SurvivalFacts): Risk {
  if (isStopping(vm, facts)) {
    const risk = `it was asked to stop. If its guest does not shut down, run "${shell`dwcp vm stop ${vm} --force`}", and start it again if it should run`;
    return { risk, riskCause: 'stopping' };
  }
  if (facts.log().suspension.isActive) return { risk: SUSPENDED.reason, riskCause: 'suspended' };
  if (!hosts.haveQuorumWithout(owner))
    return { risk: `the cluster would have no quorum without ${owner.host}`, riskCause: 'quorum' };
  const { reason, hint } = facts.rehearsalOf(vm) ?? {};
  if (reason === undefined) return NO_RISK;
  return { risk: hint === undefined ? reason : `${reason}. ${hint}`, riskCause: 'noHost' };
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
  readonly #voters: readonly string[];
  readonly #liveHosts: ReadonlySet<string>;

  constructor(members: readonly GroupMember[]) {
    const live = members.filter(
      ({ health, connected }) => health !== 'dead' && connected !== false,
    );
    this.#live = live;
    this.#byName = new Map(members.map((member) => [member.host, member]));
    this.#voters = members.filter(({ vote }) => vote === 'yes').map(({ host }) => host);
    this.#liveHosts = new Set(live.map(({ host }) => host));
  }

  get(host: string | undefined): GroupMember | undefined {
    return host === undefined ? undefined : this.#byName.get(host);
  }

  canFence(host: string): boolean {
    const can = this.#canFenceByHost.get(host) ?? canAnyFence(this.#live, host);
    this.#canFenceByHost.set(host, can);
    return can;
  }

  haveQuorumWithout(owner: GroupMember): boolean {
    return isQuorum(this.#voters, (voter) => voter !== owner.host && this.#liveHosts.has(voter));
  }
}
