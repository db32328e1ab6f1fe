/** What a link has learned about its network's rate, from probes and from its own transfers. */
import type { ProbeProgress } from '../../ports/transport.ts';
import type { MeasurementBounds } from './path-meter.ts';

/** The most filler that a probe sends. */
export const PROBE_BYTES: number = 4 * 2 ** 20;
/** A probe does not wait for its last bytes, whose acknowledgement the peer may delay. */
const PROBE_COMPLETE_BYTES = PROBE_BYTES * 0.75;
/** A slow network ends a probe after the first time, and nothing prolongs it beyond the second. */
const SLOW_NETWORK_PROBE_MIN_US = 60_000;
const PROBE_DURATION_MAX_US = 250_000;
/** Until then TCP may still be in its slow start, and any network looks slow. */
const SLOW_NETWORK_ROUND_TRIPS_MIN = 15;
const SLOW_RATE_SAMPLES_MIN = 4;
/** Encoding can hide that a network has become faster, so an unconfirmed rate is probed again. */
const RATE_TTL_US = 600_000_000;
/** Two rates that differ by less than this share count as the same. */
const SAME_RATE_TOLERANCE_FRACTION = 0.2;
/** This many slow samples of a saturated link, with no fast one between them, need not agree. */
const UNSTEADY_SLOW_SAMPLES_MIN = 5;

export class NetworkRateEstimator {
  readonly #isSlow: (bytesPerSec: number) => boolean;
  #bytesPerSec: number | null = null;
  #freshUntilUs = 0;
  #previousSample: MeasurementBounds = { lowerBound: null, upperBound: null };
  #slowUpperBounds: number[] = [];

  /** `isSlow` says whether a network of that rate would hold this host's encoders back. */
  constructor(isSlow: (bytesPerSec: number) => boolean) {
    this.#isSlow = isSlow;
  }

  /** Null while unknown. */
  get bytesPerSec(): number | null {
    return this.#bytesPerSec;
  }

  isRateFresh(nowUs: number): boolean {
    return nowUs < this.#freshUntilUs;
  }

  /** Keeps the rate until a probe replaces it. A new connection may take another route. */
  markStale(): void {
    this.#freshUntilUs = 0;
  }

  /** Takes the progress of the probe that began at `probeStartUs`. True if the probe should end. */
  onProbeProgress(
    { deliveredBytes, rates }: ProbeProgress,
    probeStartUs: number,
    nowUs: number,
    roundTripUs = 0,
  ): boolean {
    // The earlier half shows TCP's slow start. A traffic shaper lets bursts through at any time, and
    // each burst gives many high rates, so the lower quartile counts.
    const recentRates = rates.slice(Math.floor(rates.length / 2)).sort((a, b) => a - b);
    const lowerQuartileRate = recentRates[Math.floor(recentRates.length / 4)];
    const isComplete = deliveredBytes >= PROBE_COMPLETE_BYTES;
    const isTimedOut = nowUs - probeStartUs >= PROBE_DURATION_MAX_US;
    if (lowerQuartileRate === undefined) return isComplete || isTimedOut;
    // A busy host may have sent only the first burst so far, so a part never shows a fast network.
    const slowAfterUs = Math.max(
      SLOW_NETWORK_PROBE_MIN_US,
      SLOW_NETWORK_ROUND_TRIPS_MIN * roundTripUs,
    );
    const isSteadilySlow =
      nowUs - probeStartUs >= slowAfterUs &&
      recentRates.filter(this.#isSlow).length >= SLOW_RATE_SAMPLES_MIN;
    const isSlowNetwork =
      this.#isSlow(lowerQuartileRate) && (isSteadilySlow || (isTimedOut && recentRates.length > 1));
    if (!isComplete && !isSlowNetwork) return isTimedOut;
    this.#bytesPerSec = lowerQuartileRate;
    this.#freshUntilUs = nowUs + RATE_TTL_US;
    return true;
  }

  /** Takes the rate of the link's next sample. Acknowledgements come in bursts, so two must agree. */
  onSample(sample: MeasurementBounds, nowUs: number): void {
    const previous = this.#previousSample;
    this.#previousSample = sample;
    // A network's limit is steady. A busy host can look like a slow network too, but its rate jumps.
    if (
      sample.upperBound !== null &&
      previous.upperBound !== null &&
      isSameRate(sample.upperBound, previous.upperBound)
    ) {
      return this.#updateRate(sample.upperBound, nowUs);
    }
    const unsteadyRate = this.#takeUnsteadySlowRate(sample);
    if (unsteadyRate !== null) return this.#updateRate(unsteadyRate, nowUs);
    const lowerBoundBytesPerSec = Math.min(sample.lowerBound ?? 0, previous.lowerBound ?? 0);
    if (
      this.#bytesPerSec === null
        ? !this.#isSlow(lowerBoundBytesPerSec)
        : lowerBoundBytesPerSec > this.#bytesPerSec
    ) {
      this.#updateRate(lowerBoundBytesPerSec, nowUs);
    }
  }

  /**
   * A busy host can miss its probe, and then seldom saturates even a slow network twice in a row.
   * Its link would then never compress.
   */
  #takeUnsteadySlowRate({ lowerBound, upperBound }: MeasurementBounds): number | null {
    const isKnownSlow = this.#bytesPerSec !== null && this.#isSlow(this.#bytesPerSec);
    if (isKnownSlow || !this.#isSlow(lowerBound ?? 0)) this.#slowUpperBounds = [];
    else if (upperBound !== null) this.#slowUpperBounds.push(upperBound);
    if (this.#slowUpperBounds.length < UNSTEADY_SLOW_SAMPLES_MIN) return null;
    return Math.max(...this.#slowUpperBounds.splice(0));
  }

  #updateRate(bytesPerSec: number, nowUs: number): void {
    const matchesPreviousRate =
      this.#bytesPerSec !== null && isSameRate(bytesPerSec, this.#bytesPerSec);
    if (!matchesPreviousRate) this.#bytesPerSec = bytesPerSec;
    this.#freshUntilUs =
      matchesPreviousRate || !this.#isSlow(bytesPerSec) ? nowUs + RATE_TTL_US : 0;
  }
}

function isSameRate(one: number, other: number): boolean {
  return Math.abs(one - other) <= SAME_RATE_TOLERANCE_FRACTION * one;
}
