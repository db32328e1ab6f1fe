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
const TRUSTED_US = 600_000_000;
/** Two rates that differ by less than this share count as the same. */
const SAME_SHARE = 0.2;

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
  doubt(): void {
    this.#trustedUntilUs = 0;
  }

  /** Takes the progress of the probe that began at `sinceUs`. True if the probe should end. */
  probed({ deliveredBytes, rates }: ProbeProgress, sinceUs: number, nowUs: number): boolean {
    // The earlier half shows TCP's slow start. A traffic shaper lets bursts through at any time, and
    // each burst gives many high rates, so the lower quartile counts.
    const later = rates.slice(Math.floor(rates.length / 2)).sort((a, b) => a - b);
    const quartile = later[Math.floor(later.length / 4)];
    const isComplete = deliveredBytes >= PROBE_ENOUGH_BYTES;
    const isLate = nowUs - sinceUs >= PROBE_MAX_US;
    if (quartile === undefined) return isComplete || isLate;
    // A busy host may have sent only the first burst so far, so a part never shows a fast network.
    const isSteady = nowUs - sinceUs >= PROBE_US && later.filter(isSlow).length >= SLOW_RATES_MIN;
    const isNarrow = isSlow(quartile) && (isSteady || (isLate && later.length > 1));
    if (!isComplete && !isNarrow) return isLate;
    this.#bytesPerSec = quartile;
    this.#trustedUntilUs = nowUs + TRUSTED_US;
    return true;
  }

  /** Takes the rate of the link's next sample. Acknowledgements come in bursts, so two must agree. */
  sampled(sample: Bounds, nowUs: number): void {
    const previous = this.#previous;
    this.#previous = sample;
    // A network's limit is steady. A busy host can look like a slow network too, but its rate jumps.
    if (sample.most !== null && previous.most !== null && isSame(sample.most, previous.most)) {
      return this.#learn(sample.most, nowUs);
    }
    const least = Math.min(sample.least ?? 0, previous.least ?? 0);
    if (this.#bytesPerSec === null ? !isSlow(least) : least > this.#bytesPerSec) {
      this.#learn(least, nowUs);
    }
  }

  #learn(bytesPerSec: number, nowUs: number): void {
    const isConfirmed = this.#bytesPerSec !== null && isSame(bytesPerSec, this.#bytesPerSec);
    if (!isConfirmed) this.#bytesPerSec = bytesPerSec;
    this.#trustedUntilUs = isConfirmed || !isSlow(bytesPerSec) ? nowUs + TRUSTED_US : 0;
  }
}

function isSame(one: number, other: number): boolean {
  return Math.abs(one - other) <= SAME_SHARE * one;
}
