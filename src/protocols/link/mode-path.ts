/**
 * Measures a link's path from the link's own traffic, interval by interval. Each figure is a bound.
 * The rate of an unsaturated link is only a lower bound. A round trip under load includes our own
 * queues and is only an upper bound.
 */
import type { BulkPathFacts } from '../../ports/transport.ts';

/** The lower and upper bound of a measurement. Null means that the bound is unknown. */
export interface Bounds {
  readonly least: number | null;
  readonly most: number | null;
}

export interface PathSample {
  readonly atUs: number;
  readonly rttUs: Bounds;
  readonly bytesPerSec: Bounds;
  /** The share of sent segments that were retransmitted. */
  readonly lossShare: number | null;
  readonly jitterUs: number | null;
}

export interface PathInput {
  readonly nowUs: number;
  readonly facts: BulkPathFacts;
  /** The round trip of a ping answered since the last sample. */
  readonly pingUs: number | null;
  /** Our own rate limit; 0 is unlimited. */
  readonly limitBytesPerSec: number;
}

/**
 * The measured rate counts as the network's capacity only if the streams were sending for at least
 * this fraction of the interval.
 */
const BUSY_FRACTION_MIN = 0.8;
/**
 * If streams spent more than this fraction of their sending time blocked on the peer or on local
 * buffers, the measured rate does not count as the network's capacity.
 */
const BLOCKED_FRACTION_MAX = 0.2;
/**
 * A rate above this fraction of our configured bandwidth limit does not show the network's
 * capacity.
 */
const RATE_LIMITED_FRACTION = 0.9;
const UNKNOWN: Bounds = { least: null, most: null };

export class PathMeter {
  #last: { readonly nowUs: number; readonly facts: BulkPathFacts } | null = null;

  /**
   * Measures the interval since the last call. Returns null on the first call, and if the number of
   * streams changed.
   */
  sample(input: PathInput): PathSample | null {
    const { nowUs, facts, pingUs } = input;
    const last = this.#last;
    this.#last = { nowUs, facts };
    if (last === null || nowUs <= last.nowUs || facts.streams !== last.facts.streams) return null;
    const acked = facts.ackedBytes - last.facts.ackedBytes;
    const sent = facts.segmentsSent - last.facts.segmentsSent;
    if (acked < 0 || sent < 0) return null;
    const isLoaded = acked > 0 && facts.idlePulls === last.facts.idlePulls;
    const resent = facts.segmentsResent - last.facts.segmentsResent;
    return {
      atUs: nowUs,
      rttUs: roundTripBounds(facts, acked > 0, isLoaded, pingUs),
      bytesPerSec: acked === 0 ? UNKNOWN : measureRates(input, last, acked, isLoaded),
      lossShare: sent > 0 ? Math.max(0, resent) / sent : null,
      jitterUs: acked > 0 ? facts.rttVarUs : null,
    };
  }

  /** Forgets the last counters, because new streams count from zero. */
  reset(): void {
    this.#last = null;
  }
}

function roundTripBounds(
  facts: BulkPathFacts,
  isUsed: boolean,
  isLoaded: boolean,
  pingUs: number | null,
): Bounds {
  if (isLoaded && facts.rttUs > 0) return { least: facts.rttMinUs || null, most: facts.rttUs };
  if (isUsed && facts.rttUs > 0) return { least: facts.rttUs, most: facts.rttUs };
  return pingUs === null ? UNKNOWN : { least: pingUs, most: pingUs };
}

function measureRates(
  { nowUs, facts, limitBytesPerSec }: PathInput,
  last: { readonly nowUs: number; readonly facts: BulkPathFacts },
  acked: number,
  isLoaded: boolean,
): Bounds {
  const passedUs = nowUs - last.nowUs;
  const least = (acked / passedUs) * 1e6;
  const busyUs = facts.busyUs - last.facts.busyUs;
  const blockedUs = facts.heldUs - last.facts.heldUs;
  const isBusy = busyUs >= BUSY_FRACTION_MIN * passedUs * facts.streams;
  const isBlocked = blockedUs > BLOCKED_FRACTION_MAX * busyUs;
  const isLimited = limitBytesPerSec > 0 && least >= RATE_LIMITED_FRACTION * limitBytesPerSec;
  return { least, most: isLoaded && isBusy && !isBlocked && !isLimited ? least : null };
}
