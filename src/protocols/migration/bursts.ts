/**
 * Checks each predicted downtime against the round that followed it, which sent what the pause would
 * have sent. A round costs more than predicted if the guest wrote a burst after its pages were
 * counted, or wrote pages that encode worse than the ones before.
 */

/** What a round cost, or is expected to cost. */
export interface WireCost {
  readonly wireBytes: number;
  readonly ms: number;
}

interface Overrun {
  /** What it would have been without a throttle. */
  readonly unthrottledMs: number;
  readonly predictedMs: number;
}

export const BURST_MEMORY_ROUNDS = 4;

export class BurstTracker {
  #prediction: (WireCost & { readonly round: number }) | null = null;
  #overruns: readonly Overrun[] = [];

  expect(round: number, cost: WireCost): void {
    this.#prediction = { round, ...cost };
  }

  /** The next round will also send what the guest has written while there was none. */
  forgetPrediction(): void {
    this.#prediction = null;
  }

  /** `speed` is the guest's share of its normal speed. */
  onRound(round: number, cost: WireCost, wireBytesPerMs: number, speed: number): void {
    const predicted = this.#prediction;
    if (predicted?.round !== round) return;
    // Time alone is latency or a busy host, and bytes alone may have found the wire idle.
    const extraWireMs = (cost.wireBytes - predicted.wireBytes) / wireBytesPerMs;
    const overrunMs = Math.max(0, Math.min(extraWireMs, cost.ms - predicted.ms));
    const overrun = { unthrottledMs: overrunMs / speed, predictedMs: predicted.ms };
    this.#overruns = [...this.#overruns, overrun].slice(-BURST_MEMORY_ROUNDS);
  }

  /**
   * What the worst recent overrun would add to `sendingMs`. A round that could have been the last
   * counts in full, and a longer one in proportion.
   */
  worstOverrunMs(sendingMs: number, limitMs: number, speed: number): number {
    const overrunsMs = this.#overruns.map(
      ({ unthrottledMs, predictedMs }) =>
        unthrottledMs * speed * (predictedMs <= limitMs ? 1 : sendingMs / predictedMs),
    );
    return Math.round(Math.max(0, ...overrunsMs));
  }
}
