/**
 * Counts the violations of one tie (affinity rule) incrementally as VMs move; 0 means satisfied.
 */
import type { AffinityConstraint } from './problem.ts';

export class AffinityCounts {
  readonly affinity: AffinityConstraint;
  /**
   * The number of the affinity rule's VMs in each zone. For a `near` rule,
   * `#nearRuleTargetCountByZone` counts the VMs that they must be near.
   */
  readonly #memberCountByZone: Int32Array;
  readonly #nearRuleTargetCountByZone: Int32Array;
  #usedZoneCount = 0;
  #zoneViolationCount = 0;

  constructor(affinity: AffinityConstraint) {
    const zoneCount = affinity.zones.reduce((most, zone) => Math.max(most, zone + 1), 0);
    this.affinity = affinity;
    this.#memberCountByZone = new Int32Array(zoneCount);
    this.#nearRuleTargetCountByZone = new Int32Array(affinity.type === 'near' ? zoneCount : 0);
  }

  get violationCount(): number {
    const { affinity } = this;
    if (affinity.type === 'together') return Math.max(0, this.#usedZoneCount - 1);
    if (affinity.type !== 'spread') return this.#zoneViolationCount;
    return Math.max(0, Math.min(affinity.zonesMin, affinity.members.length) - this.#usedZoneCount);
  }

  /**
   * Updates the counts when one of the rule's VMs arrives on `host` (`delta` is 1) or leaves it (-1).
   */
  count(host: number, delta: 1 | -1): void {
    const zone = this.affinity.zones[host] as number;
    const before = this.violationCountInZoneOf(host);
    const count = (this.#memberCountByZone[zone] as number) + delta;
    this.#memberCountByZone[zone] = count;
    if (count === 0) this.#usedZoneCount -= 1;
    if (count === 1 && delta === 1) this.#usedZoneCount += 1;
    this.#zoneViolationCount += this.violationCountInZoneOf(host) - before;
  }

  adjustNearRuleTargetCount(host: number, delta: 1 | -1): void {
    const zone = this.affinity.zones[host] as number;
    const before = this.violationCountInZoneOf(host);
    this.#nearRuleTargetCountByZone[zone] =
      (this.#nearRuleTargetCountByZone[zone] as number) + delta;
    this.#zoneViolationCount += this.violationCountInZoneOf(host) - before;
  }

  /** Whether one of the rule's VMs on `host` contributes to the rule's violation. */
  contributesToViolation(host: number): boolean {
    const { type, zones } = this.affinity;
    if (type === 'apart' || type === 'near') return this.violationCountInZoneOf(host) > 0;
    const isAloneInZone = this.#memberCountByZone[zones[host] as number] === 1;
    return this.violationCount > 0 && (type === 'together' || !isAloneInZone);
  }

  /** The violations in the zone of `host`; 0 for rules that apply to all zones at once. */
  violationCountInZoneOf(host: number): number {
    const { affinity } = this;
    const zone = affinity.zones[host] as number;
    const count = this.#memberCountByZone[zone] as number;
    if (affinity.type === 'apart') return Math.max(0, count - affinity.membersPerZoneMax);
    return affinity.type === 'near' && count > 0 && this.#nearRuleTargetCountByZone[zone] === 0
      ? 1
      : 0;
  }
}
