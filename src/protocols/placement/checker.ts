/**
 * Checks placements of a real cluster against the rules. It wraps the numeric `PlacementEvaluator`: maps
 * names to indices, and explains each refusal in a sentence.
 */
import {
  type HostRefusal,
  NO_RULES,
  type PlanGoal,
  type VmRules,
  type VmTie,
} from '../../ports/placement.ts';
import { assert } from '../../util/assert.ts';
import { formatBytes } from '../../util/units.ts';
import { affinityRuleInCliSyntax, combineAffinityRules, describeAffinityRule } from './affinity.ts';
import type { Cluster, HostFacts, RunningPlan, VmFacts } from './cluster.ts';
import { PlacementEvaluator, type Violation } from './evaluator.ts';
import { hostRefusals } from './host-rules.ts';
import type { PlacementModelVm } from './problem.ts';
import { type FailoverReserveParameters, findHostLosingFailover } from './reserve.ts';

/** Memory use above this share of a host's capacity counts as overload. */
const OVERLOAD_MEMORY_FRACTION = 0.8;
/** Migrating this many MiB costs as much as one MiB of overload on a host. */
const MIGRATED_MIB_PER_OVERLOAD_MIB = 10;
const MIB = 2 ** 20;
/** The position of the CPU count in arrays of resources. Memory is at position 0. */
const CPU_RESOURCE_INDEX = 1;

interface PlacedVm {
  readonly facts: VmFacts;
  readonly rules: VmRules;
  readonly hostIndex: number;
}

export interface PlacementCheckerOptions {
  /** The share of a host's memory above which it counts as overloaded; default 0.8. */
  readonly overloadMemoryFraction?: number;
  /** The plan being checked. Hosts that other plans are evacuating accept no VMs. */
  readonly planId?: string;
  readonly goal?: PlanGoal;
}

export class PlacementChecker {
  readonly evaluator: PlacementEvaluator;
  readonly #hosts: readonly HostFacts[];
  readonly #placedVms: readonly PlacedVm[];
  readonly #vmIndexByName: ReadonlyMap<string, number>;
  readonly #affinityRules: readonly VmTie[];
  /** The reason why a host takes no VM at all, by host. */
  readonly #refusalByClosedHost = new Map<string, HostRefusal>();
  readonly #failoverReserve: FailoverReserveParameters;
  /** Caches the set of suitable hosts, so that VMs with the same requirements share it. */
  readonly #hostMaskCache = new Map<string, Uint8Array>();

  constructor(
    cluster: Cluster,
    {
      overloadMemoryFraction = OVERLOAD_MEMORY_FRACTION,
      planId = '',
      goal,
    }: PlacementCheckerOptions = {},
  ) {
    const { hosts, rules } = cluster;
    this.#hosts = hosts;
    for (const host of cluster.quarantined ?? []) {
      this.#refusalByClosedHost.set(host, {
        host,
        rule: 'quarantine',
        reason: 'the host is in quarantine',
      });
    }
    const evacuationPlanByHost = planByEvacuatedHost(hosts, planId, goal);
    for (const [host, plan] of evacuationPlanByHost) {
      this.#refusalByClosedHost.set(host, {
        host,
        rule: 'leaving',
        reason: `${plan} evacuates the host`,
      });
    }
    for (const host of cluster.drained ?? []) {
      // This lets a dry run show the plan before the host is opened. A running plan has an id.
      if (goal?.type === 'restore' && planId === '') continue;
      const reason = `the host is drained until: dwcp host restore ${host}`;
      this.#refusalByClosedHost.set(host, { host, rule: 'leaving', name: 'host drain', reason });
    }
    for (const host of cluster.shuttingDown ?? []) {
      const reason = 'the host is shutting down';
      this.#refusalByClosedHost.set(host, { host, rule: 'leaving', name: 'host shutdown', reason });
    }
    this.#placedVms = hosts.flatMap(({ vms }, host) =>
      vms.map((vm) => ({
        facts: vm,
        hostIndex: host,
        rules: rules.get(vm.name) ?? NO_RULES,
      })),
    );
    this.#vmIndexByName = new Map(this.#placedVms.map(({ facts }, at) => [facts.name, at]));
    const affinities = combineAffinityRules(this.#placedVms, hosts);
    this.#affinityRules = affinities.map(({ tie }) => tie);
    const suitableHostMaskByVm = this.#placedVms.map((placedVm) =>
      this.#suitableHostMask(placedVm),
    );
    const needsFailoverCapacity = (host: number): boolean =>
      this.#host(host).reserve && !evacuationPlanByHost.has(this.hostName(host));
    this.#failoverReserve = {
      hostsNeedingFailoverCapacity:
        goal?.usesReserve === true ? [] : [...hosts.keys()].filter(needsFailoverCapacity),
      mayRestartOn: (vm, host) => suitableHostMaskByVm[vm]?.[host] === 1 && !this.isClosed(host),
    };
    this.evaluator = new PlacementEvaluator({
      resources: [
        { isTransient: true, overloadWeight: 1 / MIB },
        { isTransient: false, overloadWeight: 0 },
      ],
      hosts: hosts.map(({ memoryBytes, cpus }) => {
        const capacity = [memoryBytes, cpus || Number.MAX_SAFE_INTEGER];
        return { capacity, overloadThresholds: [memoryBytes * overloadMemoryFraction, 0] };
      }),
      vms: this.#placedVms.map((placedVm) => this.#toProblemVm(placedVm)),
      affinities: affinities.map(({ affinity }) => affinity),
      balances: [],
      migrationCosts: {
        vmMoveCostWeight: 1 / MIB / MIGRATED_MIB_PER_OVERLOAD_MIB,
        mostMigratedServiceWeight: 0,
        byHostPair: null,
      },
    });
  }

  /** The VM's index; undefined if no host that answered has the VM. */
  vm(name: string): number | undefined {
    return this.#vmIndexByName.get(name);
  }

  facts(vm: number): VmFacts {
    return this.#placedVm(vm).facts;
  }

  host(name: string): number | undefined {
    const at = this.#hosts.findIndex((host) => host.name === name);
    return at < 0 ? undefined : at;
  }

  hostName(host: number): string {
    return this.#host(host).name;
  }

  isClosed(host: number): boolean {
    return this.#refusalByClosedHost.has(this.hostName(host));
  }

  /** The operator-defined rules that `vm` violates on its current host. */
  violations(vm: number): readonly HostRefusal[] {
    const host = this.evaluator.hostOf(vm);
    const affinities = this.evaluator
      .affinityViolations(vm)
      .flatMap((violation) => this.#explainViolation(violation, vm, host));
    const own = suitabilityRefusals(this.#placedVm(vm), this.#host(host));
    return [...own.filter(({ rule }) => rule !== 'machine'), ...affinities];
  }

  /**
   * The reasons why `vm` may not migrate to `host`; empty if it may. `targets` gives the planned
   * destinations of other VMs, so that an affinity group may be split while its members migrate one
   * by one.
   */
  refusals(
    vm: number,
    host: number,
    targets: ReadonlyMap<number, number> = new Map(),
  ): readonly HostRefusal[] {
    const { name } = this.#host(host);
    const hostRefusal = this.#refusalByClosedHost.get(name);
    const violations = this.evaluator.violationsIfMovedTo(vm, host);
    const unfixedViolations = violations.filter(
      (violation) => !this.#isResolvedByPlan(violation, host, targets),
    );
    const refusals = [
      ...(hostRefusal === undefined ? [] : [hostRefusal]),
      ...unfixedViolations.flatMap((violation) => this.#explainViolation(violation, vm, host)),
    ];
    // The failover capacity check is by far the most expensive, so it runs last.
    if (refusals.length > 0) return refusals;
    const hostLosingFailover = findHostLosingFailover(this.evaluator, this.#failoverReserve, {
      vm,
      host,
    });
    if (hostLosingFailover === undefined) return [];
    const reason = `if "${this.hostName(hostLosingFailover)}" then failed, its VMs would not fit on the other hosts`;
    return [{ host: name, rule: 'reserve', reason }];
  }

  #isResolvedByPlan(
    violation: Violation,
    host: number,
    targets: ReadonlyMap<number, number>,
  ): boolean {
    if (violation.type !== 'together') return false;
    const affinity = this.evaluator.problem.affinities[violation.affinity];
    assert(affinity !== undefined, 'a breach names its tie');
    const { members, zones } = affinity;
    return members.every(
      (vm) => zones[targets.get(vm) ?? this.evaluator.hostOf(vm)] === zones[host],
    );
  }

  #explainViolation(violation: Violation, vm: number, host: number): readonly HostRefusal[] {
    const placedVm = this.#placedVm(vm);
    const { name } = this.#host(host);
    if (violation.type === 'allowed')
      return hostRefusals(placedVm.facts, placedVm.rules, this.#host(host));
    if (violation.type === 'room') {
      const free = Math.max(0, this.evaluator.loads.freeCapacity(host, violation.resource));
      if (violation.resource === CPU_RESOURCE_INDEX) {
        const reason = `the VM has ${placedVm.facts.cpus} CPUs, and ${free} are free`;
        return [{ host: name, rule: 'cpu', reason }];
      }
      const reason = `the VM needs ${formatBytes(placedVm.facts.memoryBytes)}, and ${formatBytes(free)} are free`;
      return [{ host: name, rule: 'room', reason }];
    }
    const affinity = this.#affinityRules[violation.affinity];
    assert(
      affinity !== undefined && violation.type !== 'near',
      'every tie comes from an affinity rule of an operator',
    );
    return [
      {
        host: name,
        rule: violation.type,
        name: affinityRuleInCliSyntax(affinity),
        reason: describeAffinityRule(affinity),
      },
    ];
  }

  #toProblemVm(placedVm: PlacedVm): PlacementModelVm {
    const { facts, rules, hostIndex } = placedVm;
    const isImmovable = facts.held !== null || rules.isPinned;
    const allowed = isImmovable
      ? this.#cachedHostMask(hostIndex, (each) => each === this.#host(hostIndex))
      : this.#hostMaskAfterDryRuns(placedVm);
    return {
      host: hostIndex,
      needs: [facts.memoryBytes, facts.cpus],
      moveCost: facts.memoryBytes,
      allowed,
      service: 0,
    };
  }

  #hostMaskAfterDryRuns(placedVm: PlacedVm): Uint8Array {
    const { refusedBy } = placedVm.facts;
    const suitableHosts = this.#suitableHostMask(placedVm);
    if (refusedBy === undefined) return suitableHosts;
    return suitableHosts.map((isSuitable, host) =>
      refusedBy.has(this.hostName(host)) ? 0 : isSuitable,
    );
  }

  #suitableHostMask(placedVm: PlacedVm): Uint8Array {
    const requirements = [
      placedVm.facts.machine,
      placedVm.facts.cpu,
      placedVm.rules.requires,
      placedVm.rules.near,
    ];
    return this.#cachedHostMask(
      requirements,
      (host) => suitabilityRefusals(placedVm, host).length === 0,
    );
  }

  #cachedHostMask(requirements: unknown, isAllowed: (host: HostFacts) => boolean): Uint8Array {
    const key = JSON.stringify(requirements);
    const mask =
      this.#hostMaskCache.get(key) ??
      Uint8Array.from(this.#hosts, (host) => Number(isAllowed(host)));
    this.#hostMaskCache.set(key, mask);
    return mask;
  }

  #placedVm(vm: number): PlacedVm {
    const placedVm = this.#placedVms[vm];
    assert(placedVm !== undefined, 'the VM index is in range');
    return placedVm;
  }

  #host(host: number): HostFacts {
    const facts = this.#hosts[host];
    assert(facts !== undefined, 'the host index is in range');
    return facts;
  }
}

/** Why a host does not suit a VM, whether or not the VM may move now. */
function suitabilityRefusals({ facts, rules }: PlacedVm, host: HostFacts): readonly HostRefusal[] {
  return hostRefusals(
    { ...facts, held: null, refusedBy: undefined },
    { ...rules, isPinned: false },
    host,
  );
}

/**
 * Maps each host that is being evacuated to the plan that does so. If two concurrent plans each
 * move VMs onto the host that the other evacuates, the plan with the lower id wins.
 */
function planByEvacuatedHost(
  hosts: readonly HostFacts[],
  planId: string,
  goal: PlanGoal | undefined,
): ReadonlyMap<string, string> {
  const own = goal?.type === 'evacuate' ? goal.subject : null;
  const yieldsToThisPlan = ({ id, into }: RunningPlan): boolean =>
    planId !== '' && id > planId && own !== null && into.includes(own);
  const plans = hosts.flatMap(({ plans }) => plans).filter((plan) => !yieldsToThisPlan(plan));
  const evacuationPlanByHost = new Map<string, string>(
    plans.flatMap(({ id, leaving }) => leaving.map((host) => [host, `plan ${id}`])),
  );
  return own === null ? evacuationPlanByHost : evacuationPlanByHost.set(own, 'this plan');
}
