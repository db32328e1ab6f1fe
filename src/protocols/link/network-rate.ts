/** What a link has learned about its network's rate, from probes and from its own transfers. */
import type { ProbeProgress } from '../../ports/transport.ts';
import { isSlow } from './encoding.ts';
import type { Bounds } from './mode-path.ts';

/** The most filler that a probe sends. */
export const PROBE_BYTES: number = 4 * 2 ** 20;
/** A probe does not wait for its last bytes, whose acknowledgement the peer may delay. */
const PROBE_ENOUGH_BYTES = PROBE_BYTES * 0.75;
/** A slow network ends a probe after the first time, and nothing prolongs it beyond the second. */
const PROBE_US = 60_000;
const PROBE_MAX_US = 250_000;
const SLOW_RATES_MIN = 4;
/** Encoding can hide that a network has become faster, so an unconfirmed rate is probed again. */
const RATE_VALID_US = 600_000_000;
/** Two rates that differ by less than this share count as the same. */
const RATE_TOLERANCE = 0.2;

export class NetworkRate {
  #bytesPerSec: number | null = null;
  #trustedUntilUs = 0;
  #previous: Bounds = { least: null, most: null };

  /** Null while unknown. */
  get bytesPerSec(): number | null {
    return this.#bytesPerSec;
  }

  isTrusted(nowUs: number): boolean {
    return nowUs < this.#trustedUntilUs;
  }

  /** Keeps the rate until a probe replaces it. A new connection may take another route. */
  markStale(): void {
    this.#trustedUntilUs = 0;
  }

  /** Takes the progress of the probe that began at `sinceUs`. True if the probe should end. */
  onProbeProgress(
    { deliveredBytes, rates }: ProbeProgress,
    sinceUs: number,
    nowUs: number,
  ): boolean {
    // The earlier half shows TCP's slow start. A traffic shaper lets bursts through at any time, and
    // each burst gives many high rates, so the lower quartile counts.
    const recentRates = rates.slice(Math.floor(rates.length / 2)).sort((a, b) => a - b);
    const quartile = recentRates[Math.floor(recentRates.length / 4)];
    const isComplete = deliveredBytes >= PROBE_ENOUGH_BYTES;
    const isLate = nowUs - sinceUs >= PROBE_MAX_US;
    if (quartile === undefined) return isComplete || isLate;
    // A busy host may have sent only the first burst so far, so a part never shows a fast network.
    const isSteady =
      nowUs - sinceUs >= PROBE_US && recentRates.filter(isSlow).length >= SLOW_RATES_MIN;
    const isNarrow = isSlow(quartile) && (isSteady || (isLate && recentRates.length > 1));
    if (!isComplete && !isNarrow) return isLate;
    this.#bytesPerSec = quartile;
    this.#trustedUntilUs = nowUs + RATE_VALID_US;
    return true;
  }

  /** Takes the rate of the link's next sample. Acknowledgements come in bursts, so two must agree. */
  onSample(sample: Bounds, nowUs: number): void {
    const previous = this.#previous;
    this.#previous = sample;
    // A network's limit is steady. A busy host can look like a slow network too, but its rate jumps.
    if (sample.most !== null && previous.most !== null && isSameRate(sample.most, previous.most)) {
      return this.#updateRate(sample.most, nowUs);
    }
    const least = Math.min(sample.least ?? 0, previous.least ?? 0);
    if (this.#bytesPerSec === null ? !isSlow(least) : least > this.#bytesPerSec) {
      this.#updateRate(least, nowUs);
    }
  }

  #updateRate(bytesPerSec: number, nowUs: number): void {
    const isConfirmed = this.#bytesPerSec !== null && isSameRate(bytesPerSec, this.#bytesPerSec);
    if (!isConfirmed) this.#bytesPerSec = bytesPerSec;
    this.#trustedUntilUs = isConfirmed || !isSlow(bytesPerSec) ? nowUs + RATE_VALID_US : 0;
  }
}

function isSameRate(one: number, other: number): boolean {
  return Math.abs(one - other) <= RATE_TOLERANCE * one;
}
