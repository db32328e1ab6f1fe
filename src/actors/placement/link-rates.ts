/**
 * Estimates the bandwidth of this host's links for placement plans: the forecast if there is one,
 * or else the rate of earlier migrations, capped by any configured limit.
 */
import type { PeerForecast } from '../../ports/placement.ts';
import type { LinkRate } from '../../protocols/placement/cluster.ts';
import { lowestLimit } from '../node/bandwidth.ts';
import type { NodeView } from '../view/view.ts';
import type { MigrationHistory } from './migration-history.ts';

const RECENT_MIGRATION_COUNT = 5;
/**
 * A link's pessimistic bandwidth estimate is this fraction of its expected bandwidth, unless its
 * forecast provides a prediction interval.
 */
const PESSIMISTIC_RATE_FRACTION = 0.8;

export class LinkRates {
  /**
   * Returns the bandwidth forecast of each link. The default returns none; a node that measures its
   * links overwrites this field.
   */
  forecasts: () => readonly PeerForecast[] = () => [];
  readonly #view: NodeView;
  readonly #history: MigrationHistory;
  /**
   * Each link's configured bandwidth limit. An entry is refreshed only when its link is idle,
   * because a placement plan temporarily changes the limit while its migrations run.
   */
  readonly #bandwidthLimitByPeer = new Map<string, number>();

  constructor(view: NodeView, history: MigrationHistory) {
    this.#view = view;
    this.#history = history;
  }

  /** The forecasts by peer; empty while the feature flag `prediction` is off. */
  #forecastsByPeer(): ReadonlyMap<string, PeerForecast['forecast']> {
    const all = this.#view.flags.isOn('prediction') ? this.forecasts() : [];
    return new Map(all.map(({ peer, forecast }) => [peer, forecast]));
  }

  /** The expected bandwidth in bytes per second, ignoring limits; 0 if unknown. */
  expectedBytesPerSec(peer: string): number {
    return this.#forecastsByPeer().get(peer)?.bytesPerSec ?? this.#recentPeakRate(peer);
  }

  /**
   * The highest bandwidth among the recent migrations, since the slower ones may have shared the
   * link. 0 if there were none.
   */
  #recentPeakRate(peer: string): number {
    return Math.max(0, ...this.#history.measuredBandwidthsTo(peer).slice(-RECENT_MIGRATION_COUNT));
  }

  /** The bandwidth estimate of each link that is up. Links of unknown bandwidth are omitted. */
  list(nowUs: number): readonly LinkRate[] {
    const forecasts = this.#forecastsByPeer();
    return [...this.#view.links.keys()].flatMap((peer): readonly LinkRate[] => {
      if (this.#history.isLinkIdle(peer, nowUs)) {
        this.#bandwidthLimitByPeer.set(peer, this.#view.bandwidthLimitByPeer.get(peer) ?? 0);
      }
      const limit = lowestLimit(
        this.#bandwidthLimitByPeer.get(peer) ?? 0,
        this.#view.settings()['migrations.maxBandwidth'],
      );
      const forecast = forecasts.get(peer);
      const bytesPerSec = lowestLimit(forecast?.bytesPerSec ?? this.#recentPeakRate(peer), limit);
      if (bytesPerSec === 0) return [];
      const low = forecast?.within80?.low ?? bytesPerSec * PESSIMISTIC_RATE_FRACTION;
      const measuredBy = forecast ? 'forecast' : 'moves';
      const basis = bytesPerSec === limit ? 'limit' : measuredBy;
      return [{ peer, bytesPerSec, lowBytesPerSec: Math.min(low, bytesPerSec), basis }];
    });
  }
}
