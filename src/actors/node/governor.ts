/** Limits the links' bandwidth so that sending stays below this node's CPU limit. */
import type { BulkLink } from '../../ports/transport.ts';
import { CpuGovernor } from '../../protocols/migration/cpu-governor.ts';
import type { BandwidthTable } from './bandwidth.ts';
import type { NodeContext } from './messages.ts';
import type { CpuBudget } from './options.ts';

const GOVERNOR_TICK_US = 200_000;
const CAP_CHANGE_RATIO_MIN = 0.05;

export class CpuBandwidthGovernor {
  readonly #budget: CpuBudget;
  readonly #links: ReadonlyMap<string, BulkLink>;
  readonly #bandwidth: BandwidthTable;
  readonly #governor: CpuGovernor;
  readonly #sentBytesByPeer = new Map<string, number>();
  readonly #bandwidthCapByPeer = new Map<string, number>();
  #lastCpuUs: number;
  #sampledAtUs: number;

  constructor(
    budget: CpuBudget,
    links: ReadonlyMap<string, BulkLink>,
    bandwidth: BandwidthTable,
    context: NodeContext,
  ) {
    this.#budget = budget;
    this.#links = links;
    this.#bandwidth = bandwidth;
    this.#governor = new CpuGovernor(budget.maxCpuPercent);
    this.#lastCpuUs = budget.cpuUsedUs();
    this.#sampledAtUs = context.nowUs();
    this.#scheduleTick(context);
  }

  updateBandwidthCaps(context: NodeContext): void {
    const cpuUsedUs = this.#budget.cpuUsedUs();
    const sent = [...this.#links].map(([peer, bulk]) => {
      const total = bulk.counters().wireBytesSent;
      const before = this.#sentBytesByPeer.get(peer) ?? 0;
      this.#sentBytesByPeer.set(peer, total);
      // The counter restarts at 0 when the link reconnects.
      return { peer, bytes: total >= before ? total - before : total };
    });
    const sentBytes = sent.reduce((sum, each) => sum + each.bytes, 0);
    const capBytesPerSec = this.#governor.step({
      elapsedUs: context.nowUs() - this.#sampledAtUs,
      cpuUs: cpuUsedUs - this.#lastCpuUs,
      sentBytes,
    });
    this.#lastCpuUs = cpuUsedUs;
    this.#sampledAtUs = context.nowUs();
    if (capBytesPerSec > 0) this.#divideBandwidth(capBytesPerSec, sent);
    this.#scheduleTick(context);
  }

  /**
   * Divides the total bandwidth `capBytesPerSec` equally among the links that are sending. An idle
   * link gets the share that it would have if it began to send.
   */
  #divideBandwidth(
    capBytesPerSec: number,
    sent: readonly { readonly peer: string; readonly bytes: number }[],
  ): void {
    const busyLinkCount = sent.filter(({ bytes }) => bytes > 0).length;
    for (const { peer, bytes } of sent) {
      const share = Math.round(capBytesPerSec / (bytes > 0 ? busyLinkCount : busyLinkCount + 1));
      const current = this.#bandwidthCapByPeer.get(peer) ?? 0;
      // Changing the rate empties the link's token bucket, so small corrections are not worth
      // making.
      if (Math.abs(share - current) <= current * CAP_CHANGE_RATIO_MIN) continue;
      this.#bandwidthCapByPeer.set(peer, share);
      this.#bandwidth.setCpuBandwidthCap(peer, share);
    }
  }

  #scheduleTick(context: NodeContext): void {
    context.setTimer('govern', context.nowUs() + GOVERNOR_TICK_US, { type: 'govern' });
  }
}
