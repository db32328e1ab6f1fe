/** Turns a goal into migrations, ordered so that each is legal after those before it. */
import type {
  HostRefusal,
  PlacementProblem,
  Plan,
  PlanGoal,
  PlannedMove,
  StayingVm,
} from '../../ports/placement.ts';
import { type InterruptibleWork, runToCompletion } from '../../util/slices.ts';
import { PlacementChecker } from './checker.ts';
import { costAfterAssignment, type HostAssignment, reorderToSatisfyRules } from './choices.ts';
import type { Cluster, MigrationRoute } from './cluster.ts';
import { smallestConflictingRuleSet } from './conflict.ts';
import { balancedMemoryFractionMax, balanceMemory } from './memory-balance.ts';
import { searchRepacking } from './repacking.ts';
import { DemandEstimator, uncontendedBytesPerSec } from './schedule/demands.ts';
import { estimateTimetable } from './schedule/timetable.ts';

export interface PlannedSteps extends Pick<Plan, 'isOptimal'> {
  readonly steps: readonly PlannedStep[];
  readonly stays: readonly StayingVm[];
}

export type PlannedStep = Omit<PlannedMove, 'state' | 'problem'> & {
  readonly problem?: PlacementProblem;
};

/** The rate used to rank links when a host has measured none. Time estimates never use it. */
const NOMINAL_BYTES_PER_SEC = 125e6;
/** The duration given to a migration whose pre-copy would not converge, so that it ranks last. */
const NON_CONVERGING_DURATION_MS = 1e9;

/**
 * Plans the migrations that achieve the goal. Returns null if the goal names a VM or host that none
 * of the responding hosts knows.
 */
export function plan(goal: PlanGoal, cluster: Cluster): PlannedSteps | null {
  return runToCompletion(planInterruptibly(goal, cluster));
}

export function* planInterruptibly(
  goal: PlanGoal,
  cluster: Cluster,
): InterruptibleWork<PlannedSteps | null> {
  const { type, subject } = goal;
  const checker = checkerFor(goal, cluster);
  const planner = new Planner(checker, cluster, goal);
  yield;
  if (type === 'rebalance') yield* planner.rebalance();
  else {
    const index = type === 'place' ? checker.vm(subject) : checker.host(subject);
    if (index === undefined) return null;
    if (type === 'restore')
      yield* planner.restore(index, cluster.vmsAtLastDrainOf?.(subject) ?? []);
    else if (type === 'place') planner.place(index);
    else yield* planner.evacuate(index);
  }
  return yield* planner.finish();
}

/**
 * Builds a plan from the given migrations, which must obey the placement rules when run in the
 * given order.
 */
export function planFromAssignments(
  goal: PlanGoal,
  cluster: Cluster,
  assignments: readonly HostAssignment[],
): PlannedSteps {
  const planner = new Planner(checkerFor(goal, cluster), cluster, goal);
  planner.adoptAssignments(assignments);
  return runToCompletion(planner.finish());
}

export function checkerFor(goal: PlanGoal, cluster: Cluster): PlacementChecker {
  const balanceOptions =
    goal.type === 'rebalance' ? { overloadMemoryFraction: balancedMemoryFractionMax(cluster) } : {};
  return new PlacementChecker(cluster, { goal, ...balanceOptions });
}

class Planner {
  readonly #checker: PlacementChecker;
  readonly #cluster: Cluster;
  readonly #goal: PlanGoal;
  readonly #demandEstimator: DemandEstimator;
  #assignments: readonly HostAssignment[] = [];
  #stayingVms: readonly StayingVm[] = [];
  /**
   * The total duration of the migrations planned to each host. Different links work in parallel.
   */
  readonly #plannedMigrationMsByTarget = new Map<number, number>();

  constructor(checker: PlacementChecker, cluster: Cluster, goal: PlanGoal) {
    this.#checker = checker;
    this.#cluster = cluster;
    this.#goal = goal;
    this.#demandEstimator = new DemandEstimator(cluster, goal);
  }

  /** Places the largest VMs first, because small VMs can fill the gaps that remain. */
  *evacuate(from: number): InterruptibleWork<void> {
    const checker = this.#checker;
    const residentVms = this.#vmIndexes().filter((vm) => checker.evaluator.hostOf(vm) === from);
    residentVms.sort((one, other) => {
      const [a, b] = [checker.facts(one), checker.facts(other)];
      return b.memoryBytes - a.memoryBytes || b.dirtyBytesPerSec - a.dirtyBytesPerSec;
    });
    for (const vm of residentVms) {
      if (!this.#hasMoved(vm)) this.#assignToOtherHost(vm);
      yield;
    }
    if (this.#stayingVms.length === 0) return;
    const migratedVms = new Set(this.#assignments.map(({ vm }) => vm));
    this.#restoreOriginalPlacement();
    const movableVms: number[] = [];
    for (const vm of residentVms) {
      if (migratedVms.has(vm) || this.#bestAssignment(vm) !== undefined) movableVms.push(vm);
      yield;
    }
    if (movableVms.length > migratedVms.size)
      this.#assignments = (yield* searchRepacking(checker, movableVms)) ?? this.#assignments;
  }

  /** Adopts the given migrations. For an evacuation, also explains why each remaining VM stays. */
  adoptAssignments(assignments: readonly HostAssignment[]): void {
    this.#applyAssignments(assignments);
    if (this.#goal.type !== 'evacuate') return;
    const from = this.#checker.host(this.#goal.subject);
    for (const vm of this.#vmIndexes())
      if (this.#checker.evaluator.hostOf(vm) === from) this.#assignToOtherHost(vm);
  }

  /** Migrates the VM only if it violates a rule or another host is cheaper. */
  place(vm: number): void {
    const checker = this.#checker;
    if (checker.violations(vm).length > 0) return this.#assignToOtherHost(vm);
    const best = this.#bestAssignment(vm);
    const currentAssignment = { vm, host: checker.evaluator.hostOf(vm) };
    if (
      best !== undefined &&
      costAfterAssignment(checker, best) < costAfterAssignment(checker, currentAssignment)
    )
      this.#applyAssignments([best]);
  }

  /** Brings those of the named VMs that run elsewhere back to `host`. */
  *restore(host: number, names: readonly string[]): InterruptibleWork<void> {
    const checker = this.#checker;
    const vmsToBringBack = names
      .flatMap((name) => checker.vm(name) ?? [])
      .filter((vm) => this.#originalHostOf(vm) !== host);
    const { ownerOf, unresponsiveHosts } = this.#cluster;
    for (const name of names) {
      const owner = checker.vm(name) === undefined && ownerOf?.(name);
      if (!owner || !unresponsiveHosts.includes(owner)) continue;
      const reason = `the VM is on "${owner}", which does not answer`;
      this.#noteStay(name, [{ host: checker.hostName(host), rule: 'answer', reason }]);
    }
    // The members of an affinity group may return one by one.
    const targets = new Map(vmsToBringBack.map((vm) => [vm, host]));
    for (const vm of vmsToBringBack) {
      const refusals = checker.refusals(vm, host, targets);
      if (refusals.length === 0) this.#applyAssignments([{ vm, host }]);
      else {
        targets.delete(vm);
        this.#noteStay(checker.facts(vm).name, refusals);
      }
      yield;
    }
  }

  /** Fixes rule violations first, then balances the load. */
  *rebalance(): InterruptibleWork<void> {
    const isMisplaced = (vm: number): boolean => this.#checker.violations(vm).length > 0;
    for (const vm of this.#vmIndexes()) {
      if (!this.#hasMoved(vm) && isMisplaced(vm)) this.#assignToOtherHost(vm);
      yield;
    }
    const balancingAssignments = yield* balanceMemory(this.#checker, this.#cluster);
    this.#assignments = [...this.#assignments, ...balancingAssignments];
    this.#stayingVms = this.#stayingVms.filter(({ vm }) => isMisplaced(this.#checker.vm(vm) ?? 0));
  }

  /**
   * Orders the migrations, urgent VMs first. Then come the longest, which minimises the total time,
   * or with a deadline the shortest, which gets the most VMs out in time.
   */
  *finish(): InterruptibleWork<PlannedSteps> {
    this.#restoreOriginalPlacement();
    const durationSortSign = this.#goal.withinMs === undefined ? -1 : 1;
    const rankedAssignments = this.#assignments
      .map((assignment) => {
        const { weight } = this.#demandEstimator.demandOf(this.#routeOf(assignment));
        return { ...assignment, weight, lengthMs: this.#durationMs(assignment) };
      })
      .sort((a, b) => b.weight - a.weight || durationSortSign * (a.lengthMs - b.lengthMs));
    yield;
    const routes = (
      reorderToSatisfyRules(this.#checker, rankedAssignments) ?? this.#assignments
    ).map((assignment) => {
      return {
        ...this.#routeOf(assignment),
        memoryBytes: this.#checker.facts(assignment.vm).memoryBytes,
      };
    });
    yield;
    const estimates = estimateTimetable(routes, this.#cluster, this.#goal);
    return {
      steps: routes.map((route, at) => ({ ...route, estimate: estimates[at] })),
      stays: this.#stayingVms.filter(({ vm }) => !routes.some((route) => route.vm === vm)),
    };
  }

  #assignToOtherHost(vm: number): void {
    const best = this.#bestAssignment(vm);
    const assignments = best === undefined ? this.#assignAffinityGroup(vm) : [best];
    if (assignments !== null) return this.#applyAssignments(assignments);
    const unresponsiveRefusals = this.#cluster.unresponsiveHosts.map((host) => {
      return { host, rule: 'answer', reason: 'the host does not answer' } as const;
    });
    const otherHostRefusals = this.#otherHosts(vm).flatMap((host) =>
      this.#checker.refusals(vm, host),
    );
    const refusals = [
      ...(this.#goal.type === 'evacuate' ? [] : this.#checker.violations(vm)),
      ...otherHostRefusals,
      ...unresponsiveRefusals,
    ];
    this.#noteStay(this.#checker.facts(vm).name, refusals);
  }

  #noteStay(vm: string, refusals: readonly HostRefusal[]): void {
    const conflict = smallestConflictingRuleSet(refusals);
    this.#stayingVms = [...this.#stayingVms, { vm, refusals, conflict }];
  }

  /**
   * Picks the cheapest legal host, breaking ties by earliest arrival. With a deadline, arrival time
   * comes before cost.
   */
  #bestAssignment(vm: number): HostAssignment | undefined {
    const hasDeadline = this.#goal.withinMs !== undefined;
    return this.#otherHosts(vm)
      .filter((host) => this.#checker.evaluator.mayFit(vm, host))
      .map((host) => {
        const endMs =
          (this.#plannedMigrationMsByTarget.get(host) ?? 0) + this.#durationMs({ vm, host });
        return { vm, host, endMs, cost: costAfterAssignment(this.#checker, { vm, host }) };
      })
      .sort((a, b) => (hasDeadline ? 0 : a.cost - b.cost) || a.endMs - b.endMs || a.cost - b.cost)
      .find(
        ({ host }) =>
          this.#checker.refusals(vm, host).length === 0 && this.#satisfiesSpreadRule(vm, host),
      );
  }

  /** Rejects a migration that leaves the VM's `spread` rule violated, except in an evacuation. */
  #satisfiesSpreadRule(vm: number, host: number): boolean {
    if (this.#goal.type === 'evacuate') return true;
    const { evaluator } = this.#checker;
    evaluator.move(vm, host);
    const violatesSpread = evaluator.affinityViolations(vm).some(({ type }) => type === 'spread');
    evaluator.move(vm, this.#originalHostOf(vm));
    return !violatesSpread;
  }

  /** Migrates the VM's whole affinity group to one host, one VM after the other. */
  #assignAffinityGroup(vm: number): readonly HostAssignment[] | null {
    const { evaluator } = this.#checker;
    const affinities = evaluator.problem.affinities.filter(({ type }) => type === 'together');
    const group = new Set(
      affinities.flatMap(({ members }) => (members.includes(vm) ? members : [])),
    );
    if (group.size < 2) return null;
    for (const host of this.#otherHosts(vm)) {
      const vmsElsewhere = [...group].filter((member) => evaluator.hostOf(member) !== host);
      if (vmsElsewhere.some((member) => this.#hasMoved(member))) continue;
      const assignments = vmsElsewhere.map((member) => ({ vm: member, host }));
      const ordered = reorderToSatisfyRules(this.#checker, assignments);
      if (ordered !== null) return ordered;
    }
    return null;
  }

  #applyAssignments(assignments: readonly HostAssignment[]): void {
    for (const { vm, host } of assignments) {
      this.#plannedMigrationMsByTarget.set(
        host,
        (this.#plannedMigrationMsByTarget.get(host) ?? 0) + this.#durationMs({ vm, host }),
      );
      this.#checker.evaluator.move(vm, host);
    }
    this.#assignments = [...this.#assignments, ...assignments];
  }

  #restoreOriginalPlacement(): void {
    for (const { vm } of this.#assignments)
      this.#checker.evaluator.move(vm, this.#originalHostOf(vm));
  }

  /**
   * The estimated duration of a migration, for ranking destinations. An unmeasured link is assumed
   * to be as fast as the host's best link; otherwise no migration would ever use and measure it.
   */
  #durationMs(assignment: HostAssignment): number {
    const demand = this.#demandEstimator.demandOf(this.#routeOf(assignment));
    const links = this.#cluster.hosts[this.#originalHostOf(assignment.vm)]?.links ?? [];
    const best = Math.max(0, ...links.map(({ bytesPerSec }) => bytesPerSec));
    const rate =
      demand.link === null ? best || NOMINAL_BYTES_PER_SEC : uncontendedBytesPerSec(demand);
    return demand.durationMs(rate) ?? NON_CONVERGING_DURATION_MS;
  }

  #routeOf({ vm, host }: HostAssignment): MigrationRoute {
    const checker = this.#checker;
    const from = checker.hostName(this.#originalHostOf(vm));
    return { vm: checker.facts(vm).name, from, to: checker.hostName(host) };
  }

  #vmIndexes(): readonly number[] {
    return [...this.#checker.evaluator.problem.vms.keys()];
  }

  #otherHosts(vm: number): readonly number[] {
    return [...this.#cluster.hosts.keys()].filter((host) => host !== this.#originalHostOf(vm));
  }

  #originalHostOf(vm: number): number {
    return this.#checker.evaluator.problem.vms[vm]?.host ?? 0;
  }

  #hasMoved(vm: number): boolean {
    return this.#checker.evaluator.hostOf(vm) !== this.#originalHostOf(vm);
  }
}
