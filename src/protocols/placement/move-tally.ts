/**
 * Tracks the cost of the migrations that a candidate placement would need, from each VM's original
 * host to its planned one.
 */
import type { Problem } from './problem.ts';

export class MoveTally {
  readonly #problem: Problem;
  readonly #movedOf: Int32Array;
  /** Element n is the number of services that have n migrated VMs. */
  readonly #servicesWith: Int32Array;
  #mostOfService = 0;
  #cost = 0;

  constructor(problem: Problem) {
    const { vms } = problem;
    const serviceCount = vms.reduce((most, { service }) => Math.max(most, service + 1), 0);
    this.#problem = problem;
    this.#movedOf = new Int32Array(serviceCount);
    this.#servicesWith = new Int32Array(vms.length + 1);
    this.#servicesWith[0] = serviceCount;
  }

  get cost(): number {
    return this.#cost + this.#mostOfService * this.#problem.moveCosts.perService;
  }

  moved(vm: number, from: number, to: number): void {
    this.#cost += this.#costAt(vm, to) - this.#costAt(vm, from);
    const entry = this.#problem.vms[vm];
    if (entry?.host === from) this.#count(entry.service, 1);
    if (entry?.host === to) this.#count(entry.service, -1);
  }

  #costAt(vm: number, host: number): number {
    const { vms, moveCosts } = this.#problem;
    const entry = vms[vm];
    if (entry === undefined || entry.host === host) return 0;
    const between = moveCosts.between?.[entry.host]?.[host] ?? 0;
    return entry.moveCost * moveCosts.perVm + between;
  }

  #count(service: number, by: 1 | -1): void {
    const moved = this.#movedOf[service] as number;
    const counts = this.#servicesWith;
    counts[moved] = (counts[moved] as number) - 1;
    counts[moved + by] = (counts[moved + by] as number) + 1;
    this.#movedOf[service] = moved + by;
    this.#mostOfService = Math.max(this.#mostOfService, moved + by);
    while (this.#mostOfService > 0 && counts[this.#mostOfService] === 0) this.#mostOfService -= 1;
  }
}
