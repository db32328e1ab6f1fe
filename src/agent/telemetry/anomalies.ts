/**
 * Detects migration times, downtimes and link rates that are far from the usual values for the same
 * peer.
 */
import type { Logger } from 'pino';
import { Counter, type Registry } from 'prom-client';
import type { Subscription } from 'rxjs';
import type { DwcpNode } from '../../api/node.ts';
import type { MigrationStatus } from '../../api.ts';
import { Baseline } from './baseline.ts';

/** For each signal, 1 if higher values are worse and -1 if lower values are worse. */
const WORSE_SIGN_BY_METRIC = {
  move_ms_per_gib: 1,
  stopped_ms: 1,
  link_bytes_per_second: -1,
} as const;
type MetricName = keyof typeof WORSE_SIGN_BY_METRIC;
type MetricSample = readonly [MetricName, number];

const LINK_SAMPLE_INTERVAL_MS = 5000;
/**
 * A migration reports five times a second while it copies, so a gap this long means that the link
 * was idle.
 */
const LINK_IDLE_GAP_MS = 1000;

/** The recent measurements of migrations to one peer, with which new measurements are compared. */
class PeerMetricBaselines {
  readonly baselines: Readonly<Record<MetricName, Baseline>> = {
    move_ms_per_gib: new Baseline(),
    stopped_ms: new Baseline(),
    link_bytes_per_second: new Baseline(),
  };
  #lastProgressAtMs = Number.NEGATIVE_INFINITY;
  #lastLinkSample = { atMs: 0, bytes: 0 };

  /**
   * The link rate is sampled only over intervals in which a migration was copying the whole time.
   */
  samplesOf(
    status: MigrationStatus,
    nowMs: number,
    sentBytes: () => number,
  ): readonly MetricSample[] {
    const { receipt, phase, totalBytes, hold } = status;
    // A held migration is slow on purpose.
    if (receipt !== null && receipt.cutoverMs !== null) return [['stopped_ms', receipt.stoppedMs]];
    if (receipt !== null) {
      const msPerGib = (receipt.totalMs * 2 ** 30) / Math.max(1, totalBytes);
      return [
        ['move_ms_per_gib', msPerGib],
        ['stopped_ms', receipt.stoppedMs],
      ];
    }
    if (phase !== 'precopy' || hold?.isHolding) return [];
    const wasIdle = nowMs - this.#lastProgressAtMs > LINK_IDLE_GAP_MS;
    this.#lastProgressAtMs = nowMs;
    const { atMs, bytes } = this.#lastLinkSample;
    if (!wasIdle && nowMs - atMs < LINK_SAMPLE_INTERVAL_MS) return [];
    this.#lastLinkSample = { atMs: nowMs, bytes: sentBytes() };
    return wasIdle
      ? []
      : [['link_bytes_per_second', (1000 * (this.#lastLinkSample.bytes - bytes)) / (nowMs - atMs)]];
  }
}

export function countAnomalies(registry: Registry, node: DwcpNode, logger?: Logger): Subscription {
  const anomalies = new Counter({
    name: 'dwcp_anomalies_total',
    help: 'Migration times, downtimes and link rates far from the usual for that peer.',
    labelNames: ['peer', 'signal', 'direction'],
    registers: [registry],
  });
  const baselinesByPeer = new Map<string, PeerMetricBaselines>();
  return node.events$.subscribe((event) => {
    if (event.type !== 'migration' || event.status.side !== 'source') return;
    const { to: peer, migrationId } = event.status;
    const signals = baselinesByPeer.get(peer) ?? new PeerMetricBaselines();
    baselinesByPeer.set(peer, signals);
    const sentBytes = (): number => node.peers().find(({ id }) => id === peer)?.wireBytesSent ?? 0;
    for (const [signal, value] of signals.samplesOf(event.status, performance.now(), sentBytes)) {
      const outlier = signals.baselines[signal].add(value);
      // Create the series at 0 first, because Prometheus sees no increase in a series whose first
      // sample is 1.
      anomalies.inc({ peer, signal, direction: 'worse' }, 0);
      if (outlier === null) continue;
      const direction = outlier.score * WORSE_SIGN_BY_METRIC[signal] > 0 ? 'worse' : 'better';
      anomalies.inc({ peer, signal, direction });
      logger?.info(
        { peer, signal, migrationId, ...outlier },
        `a measurement of the link or a migration to ${peer} is far ${direction} than usual`,
      );
    }
  });
}
