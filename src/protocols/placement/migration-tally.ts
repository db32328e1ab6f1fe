/**
 * Tracks the cost of the migrations that a candidate placement would need, from each VM's original
 * host to its planned one.
 */
import type { Problem } from './problem.ts';

export class MigrationTally {
  readonly #problem: Problem;
  readonly #migratedCountByService: Int32Array;
  /** Element n is the number of services that have n migrated VMs. */
  readonly #servicesByMigratedCount: Int32Array;
  #largestServiceCount = 0;
  #cost = 0;

  constructor(problem: Problem) {
    const { vms } = problem;
    const serviceCount = vms.reduce((most, { service }) => Math.max(most, service + 1), 0);
    this.#problem = problem;
    this.#migratedCountByService = new Int32Array(serviceCount);
    this.#servicesByMigratedCount = new Int32Array(vms.length + 1);
    this.#servicesByMigratedCount[0] = serviceCount;
  }

  get cost(): number {
    return this.#cost + this.#largestServiceCount * this.#problem.migrationCosts.perService;
  }

  recordMigration(vm: number, from: number, to: number): void {
    this.#cost += this.#costAt(vm, to) - this.#costAt(vm, from);
    const entry = this.#problem.vms[vm];
    if (entry?.host === from) this.#count(entry.service, 1);
    if (entry?.host === to) this.#count(entry.service, -1);
  }

  #costAt(vm: number, host: number): number {
    const { vms, migrationCosts } = this.#problem;
    const entry = vms[vm];
    if (entry === undefined || entry.host === host) return 0;
    const between = migrationCosts.between?.[entry.host]?.[host] ?? 0;
    return entry.moveCost * migrationCosts.perVm + between;
  }

  #count(service: number, by: 1 | -1): void {
    const migratedCount = this.#migratedCountByService[service] as number;
    const counts = this.#servicesByMigratedCount;
    counts[migratedCount] = (counts[migratedCount] as number) - 1;
    counts[migratedCount + by] = (counts[migratedCount + by] as number) + 1;
    this.#migratedCountByService[service] = migratedCount + by;
    this.#largestServiceCount = Math.max(this.#largestServiceCount, migratedCount + by);
    while (this.#largestServiceCount > 0 && counts[this.#largestServiceCount] === 0)
      this.#largestServiceCount -= 1;
  }
}
