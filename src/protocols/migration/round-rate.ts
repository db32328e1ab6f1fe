/**
 * Picks the round from whose rate the downtime is predicted: the latest one that the wire held back.
 * Its pages are the most like those of the pause, and may encode far worse than the first round's.
 * A round that sent very little measures only the link's latency.
 */

export interface RoundRateSample {
  readonly sentBytes: number;
  /** `sentBytes` without the memory that the guest does not use. Only a first round sends that. */
  readonly dataBytes?: number | undefined;
  /** What the link carried; default `sentBytes`. */
  readonly wireBytes?: number | undefined;
  readonly elapsedUs: number;
}

/** A round of this size measures the link, whatever its rate. */
export const LARGE_ROUND_BYTES: number = 2 ** 20;
/** So does a round of this duration, because no latency is that long. */
const LONG_ROUND_US = 1_000_000;
/** And one whose bytes kept the wire busy for this share of its time. */
const BUSY_WIRE_SHARE = 0.5;
/** Any other round predicts only a rest that is at most this many times as large. */
const SIMILAR_ROUND_FACTOR = 2;

export class RoundRateTracker {
  #sample: RoundRateSample = { sentBytes: 0, elapsedUs: 1 };
  #latest: RoundRateSample = this.#sample;
  #largestSentBytes = 0;
  #wireBytesPerMs = 0;

  /** The best that the wire has done since the last large or long round began. */
  get wireBytesPerMs(): number {
    return this.#wireBytesPerMs;
  }

  add(round: RoundRateSample): void {
    const { sentBytes, wireBytes = sentBytes, elapsedUs } = round;
    // After a broken link or an agent's restart, a quiet VM may never send a large round.
    const isLarge = sentBytes >= Math.min(LARGE_ROUND_BYTES, this.#largestSentBytes);
    const measuresLink = isLarge || (sentBytes > 0 && elapsedUs >= LONG_ROUND_US);
    const wireBytesPerMs = Math.max(1, wireBytes) / (elapsedUs / 1000);
    this.#latest = round;
    this.#largestSentBytes = Math.max(this.#largestSentBytes, sentBytes);
    this.#wireBytesPerMs = Math.max(wireBytesPerMs, measuresLink ? 0 : this.#wireBytesPerMs);
    const keptWireBusy = sentBytes > 0 && wireBytesPerMs >= BUSY_WIRE_SHARE * this.#wireBytesPerMs;
    if (measuresLink || keptWireBusy) this.#sample = round;
  }

  /** Leaves out unused memory, which can make the link look a hundred times faster than it is. */
  rateFor(remainingBytes: number): Pick<RoundRateSample, 'sentBytes' | 'elapsedUs'> {
    // Pages that have come to encode well leave the wire idle, and no round would replace the sample.
    const isLikeLatest = remainingBytes <= SIMILAR_ROUND_FACTOR * this.#latest.sentBytes;
    const isLatestFaster = dataBytesPerUs(this.#latest) > dataBytesPerUs(this.#sample);
    const round = isLikeLatest && isLatestFaster ? this.#latest : this.#sample;
    return { sentBytes: dataBytesOf(round), elapsedUs: round.elapsedUs };
  }
}

function dataBytesOf({ sentBytes, dataBytes = sentBytes }: RoundRateSample): number {
  return dataBytes;
}

function dataBytesPerUs(round: RoundRateSample): number {
  return dataBytesOf(round) / round.elapsedUs;
}
