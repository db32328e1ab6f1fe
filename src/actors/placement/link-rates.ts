/** The rates that plans count on for the links of this host: the forecast, else earlier moves, and never above a limit. */
import type { PeerForecast } from '../../ports/placement.ts';
import type { LinkRate } from '../../protocols/placement/cluster.ts';
import type { NodeView } from '../node/view.ts';
import type { MoveHistory } from './move-history.ts';

const MOVES_CONSIDERED = 5;
/** The cautious rate as a share of the expected rate, where no interval is known. */
const CAUTION = 0.8;

export class LinkRates {
  /** Set by a node that samples its links. */
  forecasts: () => readonly PeerForecast[] = () => [];
  readonly #view: NodeView;
  readonly #history: MoveHistory;
  readonly #migrationBandwidth: number;
  /** Read while a link is quiet: during a move the bucket holds the share that a plan gave to that move. */
  readonly #limits = new Map<string, number>();

  constructor(view: NodeView, history: MoveHistory, migrationBandwidth: number) {
    this.#view = view;
    this.#history = history;
    this.#migrationBandwidth = migrationBandwidth;
  }

  /** The forecasts that count: none while the flag `prediction` is off. */
  #forecastsByPeer(): ReadonlyMap<string, PeerForecast['forecast']> {
    const all = this.#view.flags.isOn('prediction') ? this.forecasts() : [];
    return new Map(all.map(({ peer, forecast }) => [peer, forecast]));
  }

  /** Bytes per second, whatever limit is set; 0 where nothing is known. */
  expected(peer: string): number {
    return this.#forecastsByPeer().get(peer)?.bytesPerSec ?? this.#reached(peer);
  }

  /** Bytes per second of the best of the last moves, since the others may have shared the link; 0 before any move. */
  #reached(peer: string): number {
    return Math.max(0, ...this.#history.ratesTo(peer).slice(-MOVES_CONSIDERED));
  }

  /** Links of which nothing is known are left out. */
  list(nowUs: number): readonly LinkRate[] {
    const forecasts = this.#forecastsByPeer();
    return [...this.#view.links.keys()].flatMap((peer): readonly LinkRate[] => {
      if (this.#history.isQuiet(peer, nowUs)) {
        this.#limits.set(peer, this.#view.bandwidth.get(peer) ?? 0);
      }
      const limit = lowestLimit(this.#limits.get(peer) ?? 0, this.#migrationBandwidth);
      const forecast = forecasts.get(peer);
      const bytesPerSec = lowestLimit(forecast?.bytesPerSec ?? this.#reached(peer), limit);
      if (bytesPerSec === 0) return [];
      const low = forecast?.within80?.low ?? bytesPerSec * CAUTION;
      const measuredBy = forecast ? 'forecast' : 'moves';
      const basis = bytesPerSec === limit ? 'limit' : measuredBy;
      return [{ peer, bytesPerSec, lowBytesPerSec: Math.min(low, bytesPerSec), basis }];
    });
  }
}

/** Limits are bytes per second, and 0 is unlimited. */
export function lowestLimit(one: number, other: number): number {
  return Math.min(one || other, other || one);
}
