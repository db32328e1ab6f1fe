/**
 * The migration scheduler: decides whether another migration may start, and the rate of each. Both
 * a plan's timetable and its execution use it.
 *
 * Each link carries one long copy at a time, because its streams fill the link and a second would
 * only lengthen the rounds of both. Short ones run together, because they spend most of their time
 * starting and ending QEMU. All links of a source share its uplink.
 */
import type { MigrationRoute } from '../cluster.ts';
import { type BandwidthDemand, type DemandEstimator, uncontendedBytesPerSec } from './demands.ts';
import { fairShares, type ShareRequest, sum } from './fair-shares.ts';

/** Migrations share a link if it carries all of them in this time. */
const SHARED_LINK_TIME_MS_MAX = 4_000;

export class MigrationScheduler {
  readonly #demandEstimator: DemandEstimator;
  #runningDemands: readonly BandwidthDemand[] = [];
  readonly #finishingRoutes: MigrationRoute[] = [];

  constructor(demandEstimator: DemandEstimator) {
    this.#demandEstimator = demandEstimator;
  }

  add(demand: BandwidthDemand): void {
    this.#runningDemands = [...this.#runningDemands, demand];
  }

  /** A migration that has switched over needs no bandwidth, but counts towards its hosts' limits. */
  addFinishing(route: MigrationRoute): void {
    this.#finishingRoutes.push(route);
  }

  remove(demand: BandwidthDemand): void {
    this.#runningDemands = this.#runningDemands.filter((each) => each !== demand);
  }

  canAdmit(demand: BandwidthDemand): boolean {
    const { from, to, uplinkBytesPerSec } = demand;
    const sameSourceDemands = this.#runningDemandsFrom(from);
    if (!this.#hasRoomOnLink(demand)) return false;
    if (this.#isAtMigrationLimit(from) || this.#isAtMigrationLimit(to)) return false;
    const isUplinkSaturated =
      sum(sameSourceDemands.map(({ link }) => link?.bytesPerSec ?? 0)) >= uplinkBytesPerSec;
    const minRates = [...sameSourceDemands, demand].map((each) => shareRequestOf(each).floor);
    return !isUplinkSaturated && sum(minRates) <= uplinkBytesPerSec;
  }

  /** The bytes per second that a running migration gets; infinite if no rate is known. */
  rate(demand: BandwidthDemand): number {
    const sameSourceDemands = this.#runningDemandsFrom(demand.from);
    const shares = fairShares(demand.uplinkBytesPerSec, sameSourceDemands.map(shareRequestOf));
    const share = shares[sameSourceDemands.indexOf(demand)] ?? 0;
    return share / Math.max(1, this.#runningDemandsOnLinkOf(demand).length);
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

  #hasRoomOnLink(demand: BandwidthDemand): boolean {
    const others = this.#runningDemandsOnLinkOf(demand);
    if (others.length === 0) return true;
    // A link obeys the lowest limit of its migrations, so they would not get their shares of an uplink.
    if (Number.isFinite(demand.uplinkBytesPerSec)) return false;
    return sum([...others, demand].map(({ linkTimeMs }) => linkTimeMs)) <= SHARED_LINK_TIME_MS_MAX;
  }

  #runningDemandsOnLinkOf({ from, to }: MigrationRoute): readonly BandwidthDemand[] {
    return this.#runningDemandsFrom(from).filter((each) => each.to === to);
  }

  #runningDemandsFrom(host: string): readonly BandwidthDemand[] {
    return this.#runningDemands.filter(({ from }) => from === host);
  }

  #isAtMigrationLimit(host: string): boolean {
    const migrations = [...this.#runningDemands, ...this.#finishingRoutes].filter(
      ({ from, to }) => from === host || to === host,
    );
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
