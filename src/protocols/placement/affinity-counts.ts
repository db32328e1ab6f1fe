/**
 * Counts the violations of one tie (affinity rule) incrementally as VMs move; 0 means satisfied.
 */
import type { AffinityConstraint } from './problem.ts';

export class AffinityCounts {
  readonly affinity: AffinityConstraint;
  /**
   * The number of the affinity rule's VMs in each zone. For a `near` rule, `#others` counts the VMs
   * that they must be near.
   */
  readonly #members: Int32Array;
  readonly #others: Int32Array;
  #zonesUsed = 0;
  #violatedZones = 0;

  constructor(affinity: AffinityConstraint) {
    const zoneCount = affinity.zones.reduce((most, zone) => Math.max(most, zone + 1), 0);
    this.affinity = affinity;
    this.#members = new Int32Array(zoneCount);
    this.#others = new Int32Array(affinity.type === 'near' ? zoneCount : 0);
  }

  get violationCount(): number {
    const { affinity } = this;
    if (affinity.type === 'together') return Math.max(0, this.#zonesUsed - 1);
    if (affinity.type !== 'spread') return this.#violatedZones;
    return Math.max(0, Math.min(affinity.least, affinity.members.length) - this.#zonesUsed);
  }

  /**
   * Updates the counts when one of the rule's VMs arrives on `host` (`by` is 1) or leaves it (-1).
   */
  count(host: number, by: 1 | -1): void {
    const zone = this.affinity.zones[host] as number;
    const before = this.violationsAt(host);
    const count = (this.#members[zone] as number) + by;
    this.#members[zone] = count;
    if (count === 0) this.#zonesUsed -= 1;
    if (count === 1 && by === 1) this.#zonesUsed += 1;
    this.#violatedZones += this.violationsAt(host) - before;
  }

  countOther(host: number, by: 1 | -1): void {
    const zone = this.affinity.zones[host] as number;
    const before = this.violationsAt(host);
    this.#others[zone] = (this.#others[zone] as number) + by;
    this.#violatedZones += this.violationsAt(host) - before;
  }

  /** Whether one of the rule's VMs on `host` contributes to the rule's violation. */
  contributesToViolation(host: number): boolean {
    const { type, zones } = this.affinity;
    if (type === 'apart' || type === 'near') return this.violationsAt(host) > 0;
    const isAlone = this.#members[zones[host] as number] === 1;
    return this.violationCount > 0 && (type === 'together' || !isAlone);
  }

  /** The violations in the zone of `host`; 0 for rules that apply to all zones at once. */
  violationsAt(host: number): number {
    const { affinity } = this;
    const zone = affinity.zones[host] as number;
    const count = this.#members[zone] as number;
    if (affinity.type === 'apart') return Math.max(0, count - affinity.most);
    return affinity.type === 'near' && count > 0 && this.#others[zone] === 0 ? 1 : 0;
  }
}
