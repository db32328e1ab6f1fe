/**
 * Counts the violations of one tie (affinity rule) incrementally as VMs move; 0 means satisfied.
 */
import type { Tie } from './problem.ts';

export class TieCounts {
  readonly tie: Tie;
  /**
   * The number of the affinity rule's VMs in each zone. For a `near` rule, `#others` counts the VMs
   * that they must be near.
   */
  readonly #members: Int32Array;
  readonly #others: Int32Array;
  #zonesUsed = 0;
  #brokenZones = 0;

  constructor(tie: Tie) {
    const zoneCount = tie.zones.reduce((most, zone) => Math.max(most, zone + 1), 0);
    this.tie = tie;
    this.#members = new Int32Array(zoneCount);
    this.#others = new Int32Array(tie.type === 'near' ? zoneCount : 0);
  }

  get broken(): number {
    const { tie } = this;
    if (tie.type === 'together') return Math.max(0, this.#zonesUsed - 1);
    if (tie.type !== 'spread') return this.#brokenZones;
    return Math.max(0, Math.min(tie.least, tie.members.length) - this.#zonesUsed);
  }

  /**
   * Updates the counts when one of the rule's VMs arrives on `host` (`by` is 1) or leaves it (-1).
   */
  count(host: number, by: 1 | -1): void {
    const zone = this.tie.zones[host] as number;
    const before = this.brokenAt(host);
    const count = (this.#members[zone] as number) + by;
    this.#members[zone] = count;
    if (count === 0) this.#zonesUsed -= 1;
    if (count === 1 && by === 1) this.#zonesUsed += 1;
    this.#brokenZones += this.brokenAt(host) - before;
  }

  countOther(host: number, by: 1 | -1): void {
    const zone = this.tie.zones[host] as number;
    const before = this.brokenAt(host);
    this.#others[zone] = (this.#others[zone] as number) + by;
    this.#brokenZones += this.brokenAt(host) - before;
  }

  /** Whether one of the rule's VMs on `host` contributes to the rule's violation. */
  blames(host: number): boolean {
    const { type, zones } = this.tie;
    if (type === 'apart' || type === 'near') return this.brokenAt(host) > 0;
    const isAlone = this.#members[zones[host] as number] === 1;
    return this.broken > 0 && (type === 'together' || !isAlone);
  }

  /** The violations in the zone of `host`; 0 for rules that apply to all zones at once. */
  brokenAt(host: number): number {
    const { tie } = this;
    const zone = tie.zones[host] as number;
    const count = this.#members[zone] as number;
    if (tie.type === 'apart') return Math.max(0, count - tie.most);
    return tie.type === 'near' && count > 0 && this.#others[zone] === 0 ? 1 : 0;
  }
}
