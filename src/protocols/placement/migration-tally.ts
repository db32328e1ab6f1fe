/**
 * Tracks the cost of the migrations that a candidate placement would need, from each VM's original
 * host to its planned one.
 */
import type { PlacementModel } from './problem.ts';

export class MigrationTally {
  readonly #problem: PlacementModel;
  readonly #migratedCountByService: Int32Array;
  /** Element n is the number of services that have n migrated VMs. */
  readonly #servicesByMigratedCount: Int32Array;
  #mostMigratedPerService = 0;
  #cost = 0;

  constructor(problem: PlacementModel) {
    const { vms } = problem;
    const serviceCount = vms.reduce((most, { service }) => Math.max(most, service + 1), 0);
    this.#problem = problem;
    this.#migratedCountByService = new Int32Array(serviceCount);
    this.#servicesByMigratedCount = new Int32Array(vms.length + 1);
    this.#servicesByMigratedCount[0] = serviceCount;
  }

  get cost(): number {
    return this.#cost + this.#mostMigratedPerService * this.#problem.migrationCosts.perService;
  }

  recordMigration(vm: number, from: number, to: number): void {
    this.#cost += this.#costAt(vm, to) - this.#costAt(vm, from);
    const entry = this.#problem.vms[vm];
    if (entry?.host === from) this.#adjustMigratedCount(entry.service, 1);
    if (entry?.host === to) this.#adjustMigratedCount(entry.service, -1);
  }

  #costAt(vm: number, host: number): number {
    const { vms, migrationCosts } = this.#problem;
    const entry = vms[vm];
    if (entry === undefined || entry.host === host) return 0;
    const hostPairCost = migrationCosts.byHostPair?.[entry.host]?.[host] ?? 0;
    return entry.moveCost * migrationCosts.perVm + hostPairCost;
  }

  #adjustMigratedCount(service: number, delta: 1 | -1): void {
    const migratedCount = this.#migratedCountByService[service] as number;
    const counts = this.#servicesByMigratedCount;
    counts[migratedCount] = (counts[migratedCount] as number) - 1;
    counts[migratedCount + delta] = (counts[migratedCount + delta] as number) + 1;
    this.#migratedCountByService[service] = migratedCount + delta;
    this.#mostMigratedPerService = Math.max(this.#mostMigratedPerService, migratedCount + delta);
    while (this.#mostMigratedPerService > 0 && counts[this.#mostMigratedPerService] === 0)
      this.#mostMigratedPerService -= 1;
  }
}
