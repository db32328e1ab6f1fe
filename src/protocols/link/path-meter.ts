/**
 * Measures a link's path from the link's own traffic, interval by interval. Each figure is a bound.
 * The rate of an unsaturated link is only a lower bound. A round trip under load includes our own
 * queues and is only an upper bound. So is a single ping, which also waits for both agents.
 */
import type { BulkPathStats } from '../../ports/transport.ts';

/** The lower and upper bound of a measurement. Null means that the bound is unknown. */
export interface MeasurementBounds {
  readonly lowerBound: number | null;
  readonly upperBound: number | null;
}

export interface PathSample {
  readonly atUs: number;
  readonly rttUs: MeasurementBounds;
  readonly bytesPerSec: MeasurementBounds;
  /** The share of sent segments that were retransmitted. */
  readonly lossShare: number | null;
}

export interface PathMeterInput {
  readonly nowUs: number;
  readonly facts: BulkPathStats;
  /** The round trip of a ping answered since the last sample. */
  readonly pingRttUs: number | null;
  /** Our own rate limit; 0 is unlimited. */
  readonly limitBytesPerSec: number;
}

/**
 * The measured rate counts as the network's capacity only if the streams were sending for at least
 * this fraction of the interval.
 */
const CAPACITY_SAMPLE_BUSY_FRACTION_MIN = 0.8;
/**
 * If streams spent more than this fraction of their sending time blocked on the peer or on local
 * buffers, the measured rate does not count as the network's capacity.
 */
const CAPACITY_SAMPLE_BLOCKED_FRACTION_MAX = 0.2;
/**
 * A rate above this fraction of our configured bandwidth limit does not show the network's
 * capacity.
 */
const RATE_LIMITED_FRACTION = 0.9;
/** Pings are steady if this many in a row differ by at most this fraction of the shortest. */
const STEADY_PING_COUNT = 4;
const STEADY_PING_SPREAD_FRACTION = 0.2;
const UNKNOWN_BOUNDS: MeasurementBounds = { lowerBound: null, upperBound: null };

export class PathMeter {
  #previousReading: { readonly nowUs: number; readonly facts: BulkPathStats } | null = null;
  #recentPingsUs: readonly number[] = [];

  /**
   * Measures the interval since the last call. Returns null on the first call, and if the number of
   * streams changed.
   */
  sample(input: PathMeterInput): PathSample | null {
    const { nowUs, facts, pingRttUs } = input;
    const pingBounds = pingRttUs === null ? UNKNOWN_BOUNDS : this.#takePing(pingRttUs, facts);
    const last = this.#previousReading;
    this.#previousReading = { nowUs, facts };
    if (last === null || nowUs <= last.nowUs || facts.streams !== last.facts.streams) return null;
    const ackedBytes = facts.ackedBytes - last.facts.ackedBytes;
    const sentSegments = facts.segmentsSent - last.facts.segmentsSent;
    if (ackedBytes < 0 || sentSegments < 0) return null;
    const isSaturated = ackedBytes > 0 && facts.idlePulls === last.facts.idlePulls;
    const resentSegments = facts.segmentsResent - last.facts.segmentsResent;
    return {
      atUs: nowUs,
      rttUs:
        ackedBytes > 0 && facts.rttUs > 0 ? trafficRoundTripBounds(facts, isSaturated) : pingBounds,
      bytesPerSec:
        ackedBytes === 0 ? UNKNOWN_BOUNDS : bandwidthBounds(input, last, ackedBytes, isSaturated),
      lossShare: sentSegments > 0 ? Math.max(0, resentSegments) / sentSegments : null,
    };
  }

  /** Forgets the last counters, because new streams count from zero. */
  reset(): void {
    this.#previousReading = null;
  }

  /**
   * On a busy host a ping takes tens of milliseconds over any distance. The kernel's shortest round
   * trip has no such delay, but dates from the link's last traffic. So pings overrule it only if
   * they are steady, which points to a longer path: the delays of a busy host usually vary.
   */
  #takePing(pingUs: number, { rttMinUs }: BulkPathStats): MeasurementBounds {
    const pingsUs = [...this.#recentPingsUs, pingUs].slice(-STEADY_PING_COUNT);
    this.#recentPingsUs = pingsUs;
    const shortestUs = Math.min(...pingsUs);
    const isSteady =
      pingsUs.length === STEADY_PING_COUNT &&
      Math.max(...pingsUs) <= shortestUs * (1 + STEADY_PING_SPREAD_FRACTION);
    const lowerBound = isSteady ? shortestUs : Math.min(pingUs, rttMinUs) || null;
    return { lowerBound, upperBound: pingUs };
  }
}

function trafficRoundTripBounds(
  { rttUs, rttMinUs }: BulkPathStats,
  isSaturated: boolean,
): MeasurementBounds {
  return { lowerBound: isSaturated ? rttMinUs || null : rttUs, upperBound: rttUs };
}

function bandwidthBounds(
  { nowUs, facts, limitBytesPerSec }: PathMeterInput,
  last: { readonly nowUs: number; readonly facts: BulkPathStats },
  ackedBytes: number,
  isSaturated: boolean,
): MeasurementBounds {
  const elapsedUs = nowUs - last.nowUs;
  const ackedBytesPerSec = (ackedBytes / elapsedUs) * 1e6;
  const busyUs = facts.busyUs - last.facts.busyUs;
  const blockedUs = facts.heldUs - last.facts.heldUs;
  const isBusy = busyUs >= CAPACITY_SAMPLE_BUSY_FRACTION_MIN * elapsedUs * facts.streams;
  const isBlockedByReceiver = blockedUs > CAPACITY_SAMPLE_BLOCKED_FRACTION_MAX * busyUs;
  const isRateLimited =
    limitBytesPerSec > 0 && ackedBytesPerSec >= RATE_LIMITED_FRACTION * limitBytesPerSec;
  return {
    lowerBound: ackedBytesPerSec,
    upperBound:
      isSaturated && isBusy && !isBlockedByReceiver && !isRateLimited ? ackedBytesPerSec : null,
  };
}
