/**
 * The scheduler of moves: which move may join those that run, and at what rate each runs. The timetable of a plan and its run
 * both ask here.
 *
 * A link carries one move, because the streams of one move fill the link and a second move would only lengthen the rounds of
 * both. Links of one source share its uplink.
 */
import { aloneBytesPerSec, type Demand, type Demands } from './demands.ts';
import { type Claim, fairShares, sum } from './fair-shares.ts';

export class Traffic {
  readonly #demands: Demands;
  #running: readonly Demand[] = [];

  constructor(demands: Demands) {
    this.#demands = demands;
  }

  add(demand: Demand): void {
    this.#running = [...this.#running, demand];
  }

  remove(demand: Demand): void {
    this.#running = this.#running.filter((each) => each !== demand);
  }

  admits(demand: Demand): boolean {
    const { from, to, uplinkBytesPerSec } = demand;
    const rivals = this.#from(from);
    if (rivals.some((rival) => rival.to === to)) return false;
    if (this.#isBusy(from) || this.#isBusy(to)) return false;
    const isFilled = sum(rivals.map(({ link }) => link?.bytesPerSec ?? 0)) >= uplinkBytesPerSec;
    const floors = [...rivals, demand].map((each) => claimOf(each).floor);
    return !isFilled && sum(floors) <= uplinkBytesPerSec;
  }

  /** The bytes per second that a running move gets; infinite where nothing is known. */
  rate(demand: Demand): number {
    const rivals = this.#from(demand.from);
    return fairShares(demand.uplinkBytesPerSec, rivals.map(claimOf))[rivals.indexOf(demand)] ?? 0;
  }

  /**
   * The setting of the link's token bucket for a running move; 0 is unlimited. The whole uplink is handed out, so that a link
   * may turn out faster than its forecast.
   */
  limit(demand: Demand): number {
    if (!Number.isFinite(demand.uplinkBytesPerSec)) return 0;
    const used = sum(this.#from(demand.from).map((each) => this.rate(each)));
    return Math.max(1, Math.round((this.rate(demand) / used) * demand.uplinkBytesPerSec));
  }

  #from(host: string): readonly Demand[] {
    return this.#running.filter(({ from }) => from === host);
  }

  #isBusy(host: string): boolean {
    const moves = this.#running.filter(({ from, to }) => from === host || to === host);
    return moves.length >= this.#demands.movesMax(host);
  }
}

/** An idle guest keeps this share of its link, so that the floors of its rivals never stop its move. */
const FLOOR_SHARE_MIN = 0.05;

/** A guest whose floor is above what its link carries claims the whole link. */
function claimOf(demand: Demand): Claim {
  const cap = aloneBytesPerSec(demand);
  const floor = Math.min(cap, Math.max(demand.floorBytesPerSec, cap * FLOOR_SHARE_MIN));
  return { weight: demand.weight, floor, cap };
}
