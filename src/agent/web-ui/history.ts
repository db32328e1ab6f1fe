/**
 * This host's traffic over the last hour, sampled every five seconds. It is kept only in memory.
 */
import { isUnfinished } from '../../actors/view/view.ts';
import type { DwcpNode } from '../../api/node.ts';

const SAMPLE_INTERVAL_MS = 5000;
const SAMPLES_MAX = 720;

/** Columns of equal length, in the layout that the chart library expects. */
export interface TrafficHistoryColumns {
  /** The time of each sample, in seconds since 1970. */
  readonly at: readonly number[];
  readonly sentBytesPerSec: readonly number[];
  readonly receivedBytesPerSec: readonly number[];
  /** The total dirty rate of all VMs that are migrating away from this host. */
  readonly dirtyBytesPerSec: readonly number[];
  readonly moves: readonly number[];
}

export class TrafficHistory {
  readonly #node: DwcpNode;
  readonly #samples: number[][] = [];
  readonly #timer: NodeJS.Timeout;
  #lastTotals: { readonly atMs: number; readonly sent: number; readonly received: number };

  constructor(node: DwcpNode) {
    this.#node = node;
    this.#lastTotals = this.#readTrafficTotals();
    this.#timer = setInterval(() => this.sample(), SAMPLE_INTERVAL_MS).unref();
  }

  sample(): void {
    const { atMs, sent, received } = this.#lastTotals;
    this.#lastTotals = this.#readTrafficTotals();
    const seconds = Math.max(0.001, (this.#lastTotals.atMs - atMs) / 1000);
    // The totals drop when a peer is removed, so the rate is clamped at zero.
    const rate = (now: number, previous: number): number => Math.max(0, (now - previous) / seconds);
    const migrations = this.#node.migrations().filter(isUnfinished);
    const outgoing = migrations.filter(({ side }) => side === 'source');
    const dirtyBytesPerSec = outgoing.reduce(
      (sum, migration) => sum + migration.dirtyBytesPerSec,
      0,
    );
    const rates = [
      rate(this.#lastTotals.sent, sent),
      rate(this.#lastTotals.received, received),
      dirtyBytesPerSec,
    ];
    this.#samples.push([
      Math.round(Date.now() / 1000),
      ...rates.map(Math.round),
      migrations.length,
    ]);
    if (this.#samples.length > SAMPLES_MAX) this.#samples.shift();
  }

  columns(): TrafficHistoryColumns {
    const column = (index: number): readonly number[] =>
      this.#samples.map((sample) => sample[index] ?? 0);
    return {
      at: column(0),
      sentBytesPerSec: column(1),
      receivedBytesPerSec: column(2),
      dirtyBytesPerSec: column(3),
      moves: column(4),
    };
  }

  close(): void {
    clearInterval(this.#timer);
  }

  #readTrafficTotals() {
    const peers = this.#node.peers();
    const sent = peers.reduce((sum, peer) => sum + peer.wireBytesSent, 0);
    const received = peers.reduce((sum, peer) => sum + peer.wireBytesReceived, 0);
    return { atMs: performance.now(), sent, received };
  }
}
