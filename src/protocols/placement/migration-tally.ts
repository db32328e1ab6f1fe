/**
 * Tracks the cost of the migrations that a candidate placement would need, from each VM's original
 * host to its planned one.
 */
import type { PlacementModel } from './problem.ts';

export class MigrationCostTally {
  readonly #placementModel: PlacementModel;
  readonly #migratedCountByService: Int32Array;
  /** Element n is the number of services that have n migrated VMs. */
  readonly #serviceCountByMigratedCount: Int32Array;
  #mostMigratedInOneService = 0;
  #cost = 0;

  constructor(problem: PlacementModel) {
    const { vms } = problem;
    const serviceCount = vms.reduce((most, { service }) => Math.max(most, service + 1), 0);
    this.#placementModel = problem;
    this.#migratedCountByService = new Int32Array(serviceCount);
    this.#serviceCountByMigratedCount = new Int32Array(vms.length + 1);
    this.#serviceCountByMigratedCount[0] = serviceCount;
  }

  get cost(): number {
    return (
      this.#cost +
      this.#mostMigratedInOneService * this.#placementModel.migrationCosts.mostMigratedServiceWeight
    );
  }

  recordMigration(vm: number, from: number, to: number): void {
    this.#cost += this.#costOfMigratingTo(vm, to) - this.#costOfMigratingTo(vm, from);
    const entry = this.#placementModel.vms[vm];
    if (entry?.host === from) this.#adjustMigratedCount(entry.service, 1);
    if (entry?.host === to) this.#adjustMigratedCount(entry.service, -1);
  }

  #costOfMigratingTo(vm: number, host: number): number {
    const { vms, migrationCosts } = this.#placementModel;
    const entry = vms[vm];
    if (entry === undefined || entry.host === host) return 0;
    const hostPairCost = migrationCosts.byHostPair?.[entry.host]?.[host] ?? 0;
    return entry.moveCost * migrationCosts.vmMoveCostWeight + hostPairCost;
  }

  #adjustMigratedCount(service: number, delta: 1 | -1): void {
    const migratedCount = this.#migratedCountByService[service] as number;
    const counts = this.#serviceCountByMigratedCount;
    counts[migratedCount] = (counts[migratedCount] as number) - 1;
    counts[migratedCount + delta] = (counts[migratedCount + delta] as number) + 1;
    this.#migratedCountByService[service] = migratedCount + delta;
    this.#mostMigratedInOneService = Math.max(
      this.#mostMigratedInOneService,
      migratedCount + delta,
    );
    while (this.#mostMigratedInOneService > 0 && counts[this.#mostMigratedInOneService] === 0)
      this.#mostMigratedInOneService -= 1;
  }
}
