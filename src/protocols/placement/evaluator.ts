/**
 * Evaluates placements: whether a placement is legal, what it costs, and which constraints a VM
 * would break on a host. Solvers, plans, `dwcp explain` and the benchmarks all use this one
 * implementation.
 */
import { assert } from '../../util/assert.ts';
import { AffinityCounts } from './affinity-counts.ts';
import { HostLoads } from './host-loads.ts';
import { MigrationCostTally } from './migration-tally.ts';
import type { AffinityConstraint, PlacementModel, PlacementModelVm } from './problem.ts';

/** A constraint that a VM would break, with the index of the resource or tie (affinity rule). */
export type Violation =
  | { readonly type: 'allowed' }
  | { readonly type: 'room'; readonly resource: number }
  | { readonly type: AffinityConstraint['type']; readonly affinity: number };

interface AffinityMembership {
  readonly counts: AffinityCounts;
  readonly affinity: number;
  readonly isNearRuleTarget: boolean;
}

export class PlacementEvaluator {
  readonly problem: PlacementModel;
  readonly loads: HostLoads;
  readonly #hostByVm: Int32Array;
  readonly #migrationTally: MigrationCostTally;
  /** For each VM, the ties (affinity rules) that involve it. */
  readonly #membershipsByVm: readonly (readonly AffinityMembership[])[];
  #affinityViolationCount = 0;
  #disallowedPlacementCount = 0;

  constructor(problem: PlacementModel) {
    const { vms, affinities } = problem;
    this.problem = problem;
    this.loads = new HostLoads(problem);
    this.#migrationTally = new MigrationCostTally(problem);
    this.#hostByVm = Int32Array.from(vms, ({ host }) => host);
    const memberships: AffinityMembership[][] = vms.map(() => []);
    for (const [index, affinity] of affinities.entries()) {
      const counts = new AffinityCounts(affinity);
      for (const vm of affinity.members) {
        memberships[vm]?.push({ counts, affinity: index, isNearRuleTarget: false });
        counts.count(this.hostOf(vm), 1);
      }
      for (const vm of affinity.type === 'near' ? affinity.others : []) {
        memberships[vm]?.push({ counts, affinity: index, isNearRuleTarget: true });
        counts.adjustNearRuleTargetCount(this.hostOf(vm), 1);
      }
      this.#affinityViolationCount += counts.violationCount;
    }
    this.#membershipsByVm = memberships;
    for (const vm of vms.keys()) this.#disallowedPlacementCount += this.#isMisplaced(vm);
  }

  hostOf(vm: number): number {
    return this.#hostByVm[vm] as number;
  }

  /** The number of rule violations; 0 means that the placement is legal. */
  get violationCount(): number {
    return (
      this.#affinityViolationCount +
      this.loads.overcommittedResourceCount +
      this.#disallowedPlacementCount
    );
  }

  get cost(): number {
    return this.loads.cost + this.#migrationTally.cost;
  }

  /** Moves the VM even if that breaks rules. */
  move(vm: number, host: number): void {
    const from = this.hostOf(vm);
    if (from === host) return;
    this.#disallowedPlacementCount -= this.#isMisplaced(vm);
    this.#hostByVm[vm] = host;
    this.#disallowedPlacementCount += this.#isMisplaced(vm);
    this.#migrationTally.recordMigration(vm, from, host);
    this.loads.change(vm, from, -1);
    this.loads.change(vm, host, 1);
    for (const { counts, isNearRuleTarget } of this.#membershipsOf(vm)) {
      const { zones } = counts.affinity;
      if (zones[from] === zones[host]) continue;
      this.#affinityViolationCount -= counts.violationCount;
      if (isNearRuleTarget) {
        counts.adjustNearRuleTargetCount(from, -1);
        counts.adjustNearRuleTargetCount(host, 1);
      } else {
        counts.count(from, -1);
        counts.count(host, 1);
      }
      this.#affinityViolationCount += counts.violationCount;
    }
  }

  /** A fast necessary check: if this returns false, `violationsIfMovedTo` refuses the move too. */
  mayFit(vm: number, host: number): boolean {
    return this.#vm(vm).allowed?.[host] !== 0 && this.loads.fits(vm, host);
  }

  /** The constraints that `vm` would break on `host`. Empty when the move is allowed. */
  violationsIfMovedTo(vm: number, host: number): readonly Violation[] {
    const from = this.hostOf(vm);
    const violations: Violation[] = this.#vm(vm).allowed?.[host] === 0 ? [{ type: 'allowed' }] : [];
    const memberships = this.#membershipsOf(vm);
    const before = memberships.map(({ counts }) => counts.violationCount);
    this.move(vm, host);
    for (const resource of this.problem.resources.keys()) {
      if (this.loads.freeCapacity(host, resource) < 0) violations.push({ type: 'room', resource });
    }
    for (const [at, { counts, affinity, isNearRuleTarget }] of memberships.entries()) {
      const { type } = counts.affinity;
      // A move must reduce the violations of a `together` rule, and must not add to those of a
      // `spread` rule.
      const toleratedViolations = (before[at] as number) - (type === 'together' ? 1 : 0);
      const isBroken =
        type === 'together' || type === 'spread'
          ? counts.violationCount > Math.max(0, toleratedViolations)
          : counts.violationCountInZoneOf(isNearRuleTarget ? from : host) > 0;
      if (isBroken && from !== host) violations.push({ type, affinity });
    }
    this.move(vm, from);
    return violations;
  }

  /** The ties (affinity rules) that `vm` violates on its current host. */
  affinityViolations(vm: number): readonly Violation[] {
    return this.#membershipsOf(vm)
      .filter(
        ({ counts, isNearRuleTarget }) =>
          !isNearRuleTarget && counts.contributesToViolation(this.hostOf(vm)),
      )
      .map(({ counts, affinity }) => ({ type: counts.affinity.type, affinity }));
  }

  #membershipsOf(vm: number): readonly AffinityMembership[] {
    return this.#membershipsByVm[vm] as readonly AffinityMembership[];
  }

  #vm(vm: number): PlacementModelVm {
    const entry = this.problem.vms[vm];
    assert(entry !== undefined, 'the VM index is in range');
    return entry;
  }

  #isMisplaced(vm: number): 0 | 1 {
    return this.#vm(vm).allowed?.[this.hostOf(vm)] === 0 ? 1 : 0;
  }
}
