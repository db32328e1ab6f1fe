/**
 * Evaluates placements: whether a placement is legal, what it costs, and which constraints a VM
 * would break on a host. Solvers, plans, `dwcp explain` and the benchmarks all use this one
 * implementation.
 */
import { assert } from '../../util/assert.ts';
import { AffinityCounts } from './affinity-counts.ts';
import { HostLoads } from './host-loads.ts';
import { MigrationTally } from './migration-tally.ts';
import type { AffinityConstraint, Problem, ProblemVm } from './problem.ts';

/** A constraint that a VM would break, with the index of the resource or tie (affinity rule). */
export type Violation =
  | { readonly type: 'allowed' }
  | { readonly type: 'room'; readonly resource: number }
  | { readonly type: AffinityConstraint['type']; readonly affinity: number };

interface AffinityMembership {
  readonly counts: AffinityCounts;
  readonly affinity: number;
  readonly isOther: boolean;
}

export class Evaluator {
  readonly problem: Problem;
  readonly loads: HostLoads;
  readonly #hosts: Int32Array;
  readonly #migrationTally: MigrationTally;
  /** For each VM, the ties (affinity rules) that involve it. */
  readonly #parts: readonly (readonly AffinityMembership[])[];
  #affinityViolationCount = 0;
  #misplacedCount = 0;

  constructor(problem: Problem) {
    const { vms, affinities } = problem;
    this.problem = problem;
    this.loads = new HostLoads(problem);
    this.#migrationTally = new MigrationTally(problem);
    this.#hosts = Int32Array.from(vms, ({ host }) => host);
    const parts: AffinityMembership[][] = vms.map(() => []);
    for (const [index, affinity] of affinities.entries()) {
      const counts = new AffinityCounts(affinity);
      for (const vm of affinity.members) {
        parts[vm]?.push({ counts, affinity: index, isOther: false });
        counts.count(this.hostOf(vm), 1);
      }
      for (const vm of affinity.type === 'near' ? affinity.others : []) {
        parts[vm]?.push({ counts, affinity: index, isOther: true });
        counts.countOther(this.hostOf(vm), 1);
      }
      this.#affinityViolationCount += counts.violationCount;
    }
    this.#parts = parts;
    for (const vm of vms.keys()) this.#misplacedCount += this.#isMisplaced(vm);
  }

  hostOf(vm: number): number {
    return this.#hosts[vm] as number;
  }

  /** The number of rule violations; 0 means that the placement is legal. */
  get violationCount(): number {
    return this.#affinityViolationCount + this.loads.overcommittedCount + this.#misplacedCount;
  }

  get cost(): number {
    return this.loads.cost + this.#migrationTally.cost;
  }

  /** Moves the VM even if that breaks rules. */
  move(vm: number, host: number): void {
    const from = this.hostOf(vm);
    if (from === host) return;
    this.#misplacedCount -= this.#isMisplaced(vm);
    this.#hosts[vm] = host;
    this.#misplacedCount += this.#isMisplaced(vm);
    this.#migrationTally.recordMigration(vm, from, host);
    this.loads.change(vm, from, -1);
    this.loads.change(vm, host, 1);
    for (const { counts, isOther } of this.#partsOf(vm)) {
      const { zones } = counts.affinity;
      if (zones[from] === zones[host]) continue;
      this.#affinityViolationCount -= counts.violationCount;
      if (isOther) {
        counts.countOther(from, -1);
        counts.countOther(host, 1);
      } else {
        counts.count(from, -1);
        counts.count(host, 1);
      }
      this.#affinityViolationCount += counts.violationCount;
    }
  }

  /** A fast necessary check: if this returns false, `breaches` refuses the move too. */
  mayFit(vm: number, host: number): boolean {
    return this.#vm(vm).allowed?.[host] !== 0 && this.loads.fits(vm, host);
  }

  /** The constraints that `vm` would break on `host`. Empty when the move is allowed. */
  violationsOn(vm: number, host: number): readonly Violation[] {
    const from = this.hostOf(vm);
    const breaches: Violation[] = this.#vm(vm).allowed?.[host] === 0 ? [{ type: 'allowed' }] : [];
    const parts = this.#partsOf(vm);
    const before = parts.map(({ counts }) => counts.violationCount);
    this.move(vm, host);
    for (const resource of this.problem.resources.keys()) {
      if (this.loads.freeCapacity(host, resource) < 0) breaches.push({ type: 'room', resource });
    }
    for (const [at, { counts, affinity, isOther }] of parts.entries()) {
      const { type } = counts.affinity;
      // A move must reduce the violations of a `together` rule, and must not add to those of a
      // `spread` rule.
      const tolerated = (before[at] as number) - (type === 'together' ? 1 : 0);
      const isBroken =
        type === 'together' || type === 'spread'
          ? counts.violationCount > Math.max(0, tolerated)
          : counts.violationsAt(isOther ? from : host) > 0;
      if (isBroken && from !== host) breaches.push({ type, affinity });
    }
    this.move(vm, from);
    return breaches;
  }

  /** The ties (affinity rules) that `vm` violates on its current host. */
  affinityViolations(vm: number): readonly Violation[] {
    return this.#partsOf(vm)
      .filter(({ counts, isOther }) => !isOther && counts.contributesToViolation(this.hostOf(vm)))
      .map(({ counts, affinity }) => ({ type: counts.affinity.type, affinity }));
  }

  #partsOf(vm: number): readonly AffinityMembership[] {
    return this.#parts[vm] as readonly AffinityMembership[];
  }

  #vm(vm: number): ProblemVm {
    const entry = this.problem.vms[vm];
    assert(entry !== undefined, 'the VM index is in range');
    return entry;
  }

  #isMisplaced(vm: number): 0 | 1 {
    return this.#vm(vm).allowed?.[this.hostOf(vm)] === 0 ? 1 : 0;
  }
}
