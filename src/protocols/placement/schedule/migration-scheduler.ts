/**
 * The migration scheduler: decides whether another migration may start, and the rate of each. Both
 * a plan's timetable and its execution use it.
 *
 * Each link carries one migration at a time, because one migration's streams fill the link and a
 * second would only lengthen the rounds of both. All links of a source share its uplink.
 */
import { type BandwidthDemand, type DemandEstimator, uncontendedBytesPerSec } from './demands.ts';
import { fairShares, type ShareRequest, sum } from './fair-shares.ts';

export class MigrationScheduler {
  readonly #demandEstimator: DemandEstimator;
  #runningDemands: readonly BandwidthDemand[] = [];

  constructor(demandEstimator: DemandEstimator) {
    this.#demandEstimator = demandEstimator;
  }

  add(demand: BandwidthDemand): void {
    this.#runningDemands = [...this.#runningDemands, demand];
  }

  remove(demand: BandwidthDemand): void {
    this.#runningDemands = this.#runningDemands.filter((each) => each !== demand);
  }

  canAdmit(demand: BandwidthDemand): boolean {
    const { from, to, uplinkBytesPerSec } = demand;
    const sameSourceDemands = this.#runningDemandsFrom(from);
    if (sameSourceDemands.some((otherDemand) => otherDemand.to === to)) return false;
    if (this.#isAtMigrationLimit(from) || this.#isAtMigrationLimit(to)) return false;
    const isUplinkSaturated =
      sum(sameSourceDemands.map(({ link }) => link?.bytesPerSec ?? 0)) >= uplinkBytesPerSec;
    const minRates = [...sameSourceDemands, demand].map((each) => shareRequestOf(each).floor);
    return !isUplinkSaturated && sum(minRates) <= uplinkBytesPerSec;
  }

  /** The bytes per second that a running migration gets; infinite if no rate is known. */
  rate(demand: BandwidthDemand): number {
    const sameSourceDemands = this.#runningDemandsFrom(demand.from);
    return (
      fairShares(demand.uplinkBytesPerSec, sameSourceDemands.map(shareRequestOf))[
        sameSourceDemands.indexOf(demand)
      ] ?? 0
    );
  }

  /**
   * The bandwidth limit for a running migration, in bytes per second; 0 is unlimited. The source's
   * whole uplink is divided among its migrations, so that a link can run faster than its forecast.
   */
  limit(demand: BandwidthDemand): number {
    if (!Number.isFinite(demand.uplinkBytesPerSec)) return 0;
    const used = sum(this.#runningDemandsFrom(demand.from).map((each) => this.rate(each)));
    return Math.max(1, Math.round((this.rate(demand) / used) * demand.uplinkBytesPerSec));
  }

  #runningDemandsFrom(host: string): readonly BandwidthDemand[] {
    return this.#runningDemands.filter(({ from }) => from === host);
  }

  #isAtMigrationLimit(host: string): boolean {
    const migrations = this.#runningDemands.filter(({ from, to }) => from === host || to === host);
    return migrations.length >= this.#demandEstimator.concurrentMigrationsMax(host);
  }
}

/**
 * Even an idle VM gets this share of its link, so that the minimum rates of other migrations cannot
 * starve it.
 */
const LINK_FRACTION_MIN = 0.05;

/**
 * A migration's weight, minimum rate and maximum rate for sharing the uplink. The minimum is capped
 * at the rate that the migration would get alone.
 */
function shareRequestOf(demand: BandwidthDemand): ShareRequest {
  const maxBytesPerSec = uncontendedBytesPerSec(demand);
  const minBytesPerSec = Math.min(
    maxBytesPerSec,
    Math.max(demand.minUsefulBytesPerSec, maxBytesPerSec * LINK_FRACTION_MIN),
  );
  return { weight: demand.weight, floor: minBytesPerSec, cap: maxBytesPerSec };
}
