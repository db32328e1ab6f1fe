/** Turns a goal into migrations, ordered so that each is legal after those before it. */
import type {
  PlacementProblem,
  Plan,
  PlanGoal,
  PlannedMove,
  StayingVm,
} from '../../ports/placement.ts';
import { type Choice, costOf, inLegalOrder } from './choices.ts';
import type { Cluster, Way } from './cluster.ts';
import { conflict } from './conflict.ts';
import { Judge } from './judge.ts';
import { evenShare, level } from './levelling.ts';
import { repacked } from './repacking.ts';
import { aloneBytesPerSec, Demands } from './schedule/demands.ts';
import { timetable } from './schedule/timetable.ts';

export interface PlannedSteps extends Pick<Plan, 'isOptimal'> {
  readonly steps: readonly Step[];
  readonly stays: readonly StayingVm[];
}

export type Step = Omit<PlannedMove, 'state' | 'problem'> & { readonly problem?: PlacementProblem };

/** The rate used to rank links when a host has measured none. Time estimates never use it. */
const NOMINAL_BYTES_PER_SEC = 125e6;
/** The duration given to a migration whose pre-copy would not converge, so that it ranks last. */
const ENDLESS_MS = 1e9;

/**
 * Plans the migrations that achieve the goal. Returns null if the goal names a VM or host that none
 * of the responding hosts knows.
 */
export function plan(goal: PlanGoal, cluster: Cluster): PlannedSteps | null {
  const { type, subject } = goal;
  const judge = judgeFor(goal, cluster);
  const planner = new Planner(judge, cluster, goal);
  if (type === 'rebalance') planner.rebalance();
  else {
    const index = type === 'place' ? judge.vm(subject) : judge.host(subject);
    if (index === undefined) return null;
    if (type === 'restore') planner.restore(index, cluster.formerVmsOf?.(subject) ?? []);
    else planner[type](index);
  }
  return planner.finish();
}

/**
 * Builds a plan from the given migrations, which must obey the placement rules when run in the
 * given order.
 */
export function planOf(goal: PlanGoal, cluster: Cluster, choices: readonly Choice[]): PlannedSteps {
  const planner = new Planner(judgeFor(goal, cluster), cluster, goal);
  planner.follow(choices);
  return planner.finish();
}

export function judgeFor(goal: PlanGoal, cluster: Cluster): Judge {
  const even = goal.type === 'rebalance' ? { safeShare: evenShare(cluster) } : {};
  return new Judge(cluster, { goal, ...even });
}

class Planner {
  readonly #judge: Judge;
  readonly #cluster: Cluster;
  readonly #goal: PlanGoal;
  readonly #demands: Demands;
  #choices: readonly Choice[] = [];
  #stays: readonly StayingVm[] = [];
  /**
   * The total duration of the migrations planned to each host. Different links work in parallel.
   */
  readonly #queuesMs = new Map<number, number>();

  constructor(judge: Judge, cluster: Cluster, goal: PlanGoal) {
    this.#judge = judge;
    this.#cluster = cluster;
    this.#goal = goal;
    this.#demands = new Demands(cluster, goal.assumedBytesPerSec);
  }

  /** Places the largest VMs first, because small VMs can fill the gaps that remain. */
  evacuate(from: number): void {
    const judge = this.#judge;
    const there = this.#vms().filter((vm) => judge.evaluator.hostOf(vm) === from);
    there.sort((one, other) => {
      const [a, b] = [judge.facts(one), judge.facts(other)];
      return b.memoryBytes - a.memoryBytes || b.dirtyBytesPerSec - a.dirtyBytesPerSec;
    });
    for (const vm of there) if (!this.#hasMoved(vm)) this.#moveAway(vm);
    if (this.#stays.length === 0) return;
    const moved = new Set(this.#choices.map(({ vm }) => vm));
    this.#rewind();
    const movable = there.filter((vm) => moved.has(vm) || this.#best(vm) !== undefined);
    if (movable.length > moved.size) this.#choices = repacked(judge, movable) ?? this.#choices;
  }

  /** Adopts the given migrations. For an evacuation, also explains why each remaining VM stays. */
  follow(choices: readonly Choice[]): void {
    this.#take(choices);
    if (this.#goal.type !== 'evacuate') return;
    const from = this.#judge.host(this.#goal.subject);
    for (const vm of this.#vms()) if (this.#judge.evaluator.hostOf(vm) === from) this.#moveAway(vm);
  }

  /** Migrates the VM only if it violates a rule or another host is cheaper. */
  place(vm: number): void {
    const judge = this.#judge;
    if (judge.violations(vm).length > 0) return this.#moveAway(vm);
    const best = this.#best(vm);
    const staying = { vm, host: judge.evaluator.hostOf(vm) };
    if (best !== undefined && costOf(judge, best) < costOf(judge, staying)) this.#take([best]);
  }

  /** Brings those of the named VMs that run elsewhere back to `host`. */
  restore(host: number, names: readonly string[]): void {
    const judge = this.#judge;
    const away = names
      .flatMap((name) => judge.vm(name) ?? [])
      .filter((vm) => this.#origin(vm) !== host);
    // The members of an affinity group may return one by one.
    const targets = new Map(away.map((vm) => [vm, host]));
    for (const vm of away) {
      const refusals = judge.refusals(vm, host, targets);
      if (refusals.length === 0) this.#take([{ vm, host }]);
      else {
        targets.delete(vm);
        const { name } = judge.facts(vm);
        this.#stays = [...this.#stays, { vm: name, refusals, conflict: conflict(refusals) }];
      }
    }
  }

  /** Fixes rule violations first, then balances the load. */
  rebalance(): void {
    const isMisplaced = (vm: number): boolean => this.#judge.violations(vm).length > 0;
    for (const vm of this.#vms()) if (!this.#hasMoved(vm) && isMisplaced(vm)) this.#moveAway(vm);
    this.#choices = [...this.#choices, ...level(this.#judge, this.#cluster)];
    this.#stays = this.#stays.filter(({ vm }) => isMisplaced(this.#judge.vm(vm) ?? 0));
  }

  /**
   * Orders the migrations, urgent VMs first. Then come the longest, which minimises the total time,
   * or with a deadline the shortest, which gets the most VMs out in time.
   */
  finish(): PlannedSteps {
    this.#rewind();
    const sign = this.#goal.withinMs === undefined ? -1 : 1;
    const ranked = this.#choices
      .map((choice) => {
        const { weight } = this.#demands.of(this.#way(choice));
        return { ...choice, weight, lengthMs: this.#lengthMs(choice) };
      })
      .sort((a, b) => b.weight - a.weight || sign * (a.lengthMs - b.lengthMs));
    const ways = (inLegalOrder(this.#judge, ranked) ?? this.#choices).map((choice) => {
      return { ...this.#way(choice), memoryBytes: this.#judge.facts(choice.vm).memoryBytes };
    });
    const estimates = timetable(ways, this.#cluster, this.#goal);
    return {
      steps: ways.map((way, at) => ({ ...way, estimate: estimates[at] })),
      stays: this.#stays.filter(({ vm }) => !ways.some((way) => way.vm === vm)),
    };
  }

  #moveAway(vm: number): void {
    const best = this.#best(vm);
    const choices = best === undefined ? this.#withGroup(vm) : [best];
    if (choices !== null) return this.#take(choices);
    const silent = this.#cluster.silent.map((host) => {
      return { host, rule: 'answer', reason: 'the host does not answer' } as const;
    });
    const refused = this.#otherHosts(vm).flatMap((host) => this.#judge.refusals(vm, host));
    const refusals = [
      ...(this.#goal.type === 'evacuate' ? [] : this.#judge.violations(vm)),
      ...refused,
      ...silent,
    ];
    const { name } = this.#judge.facts(vm);
    this.#stays = [...this.#stays, { vm: name, refusals, conflict: conflict(refusals) }];
  }

  /**
   * Picks the cheapest legal host, breaking ties by earliest arrival. With a deadline, arrival time
   * comes before cost.
   */
  #best(vm: number): Choice | undefined {
    const isHurried = this.#goal.withinMs !== undefined;
    return this.#otherHosts(vm)
      .filter((host) => this.#judge.evaluator.mayFit(vm, host))
      .map((host) => {
        const endMs = (this.#queuesMs.get(host) ?? 0) + this.#lengthMs({ vm, host });
        return { vm, host, endMs, cost: costOf(this.#judge, { vm, host }) };
      })
      .sort((a, b) => (isHurried ? 0 : a.cost - b.cost) || a.endMs - b.endMs || a.cost - b.cost)
      .find(({ host }) => this.#judge.refusals(vm, host).length === 0 && this.#helps(vm, host));
  }

  /** Rejects a migration that leaves the VM's `spread` rule violated, except in an evacuation. */
  #helps(vm: number, host: number): boolean {
    if (this.#goal.type === 'evacuate') return true;
    const { evaluator } = this.#judge;
    evaluator.move(vm, host);
    const isNarrow = evaluator.brokenTies(vm).some(({ type }) => type === 'spread');
    evaluator.move(vm, this.#origin(vm));
    return !isNarrow;
  }

  /** Migrates the VM's whole affinity group to one host, one VM after the other. */
  #withGroup(vm: number): readonly Choice[] | null {
    const { evaluator } = this.#judge;
    const ties = evaluator.problem.ties.filter(({ type }) => type === 'together');
    const group = new Set(ties.flatMap(({ members }) => (members.includes(vm) ? members : [])));
    if (group.size < 2) return null;
    for (const host of this.#otherHosts(vm)) {
      const away = [...group].filter((member) => evaluator.hostOf(member) !== host);
      if (away.some((member) => this.#hasMoved(member))) continue;
      const choices = away.map((member) => ({ vm: member, host }));
      const ordered = inLegalOrder(this.#judge, choices);
      if (ordered !== null) return ordered;
    }
    return null;
  }

  #take(choices: readonly Choice[]): void {
    for (const { vm, host } of choices) {
      this.#queuesMs.set(host, (this.#queuesMs.get(host) ?? 0) + this.#lengthMs({ vm, host }));
      this.#judge.evaluator.move(vm, host);
    }
    this.#choices = [...this.#choices, ...choices];
  }

  #rewind(): void {
    for (const { vm } of this.#choices) this.#judge.evaluator.move(vm, this.#origin(vm));
  }

  /**
   * The estimated duration of a migration, for ranking destinations. An unmeasured link is assumed
   * to be as fast as the host's best link; otherwise no migration would ever use and measure it.
   */
  #lengthMs(choice: Choice): number {
    const demand = this.#demands.of(this.#way(choice));
    const links = this.#cluster.hosts[this.#origin(choice.vm)]?.links ?? [];
    const best = Math.max(0, ...links.map(({ bytesPerSec }) => bytesPerSec));
    const rate = demand.link === null ? best || NOMINAL_BYTES_PER_SEC : aloneBytesPerSec(demand);
    return demand.durationMs(rate) ?? ENDLESS_MS;
  }

  #way({ vm, host }: Choice): Way {
    const judge = this.#judge;
    const from = judge.hostName(this.#origin(vm));
    return { vm: judge.facts(vm).name, from, to: judge.hostName(host) };
  }

  #vms(): readonly number[] {
    return [...this.#judge.evaluator.problem.vms.keys()];
  }

  #otherHosts(vm: number): readonly number[] {
    return [...this.#cluster.hosts.keys()].filter((host) => host !== this.#origin(vm));
  }

  #origin(vm: number): number {
    return this.#judge.evaluator.problem.vms[vm]?.host ?? 0;
  }

  #hasMoved(vm: number): boolean {
    return this.#judge.evaluator.hostOf(vm) !== this.#origin(vm);
  }
}
