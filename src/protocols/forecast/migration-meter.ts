/**
 * Measures the guest and the link during a migration, to estimate the next one. The dirty rate
 * comes from the migration's own scans, because a second tracker would slow the guest down.
 */
import type { TransferProgress } from '../../ports/hypervisor.ts';
import { PAGE_BYTES } from '../../util/pages.ts';

export interface MigrationSample extends TransferProgress {
  readonly nowUs: number;
  readonly isCopying: boolean;
  readonly totalBytes: number;
  /** The limit of the link in bytes per second; 0 is unlimited. */
  readonly maxBandwidth: number;
}

export interface GuestProfile {
  /** The bytes of memory that are not in zero pages. */
  readonly filledBytes: number;
  /** The compression ratio: bytes of memory per byte on the wire. At least 1. */
  readonly codecGain: number;
  readonly dirtyBytesPerSec: number;
  /** The write working set: the most that the guest dirties, however long a round lasts. */
  readonly hotBytes: number;
  /** The migration's fixed overhead: starting the destination QEMU, committing and verifying. */
  readonly fixedMs: number;
}

/**
 * The threshold for detecting a guest that keeps rewriting the same pages. Such a page counts only
 * once per pre-copy round, so the dirty rate looks lower in the long first round than in the
 * shorter second one. If the first rate is below this fraction of the second, the memory dirtied in
 * the first round is taken as the guest's write working set.
 */
const HOT_SET_RATE_RATIO_MAX = 0.7;
/**
 * A migration must send at least this many bytes to give a usable link rate. A smaller transfer
 * would measure latency and buffers rather than bandwidth.
 */
const RATE_SAMPLE_BYTES_MIN = 4 * 2 ** 20;
/** A rate above this fraction of the bandwidth limit reflects the limit, not the link. */
const AT_BANDWIDTH_LIMIT_FRACTION = 0.8;

export class MigrationMeter {
  readonly #startedAtUs: number;
  #lastSample: MigrationSample;
  #copyingUs = 0;
  #lowestBandwidthLimit = Number.POSITIVE_INFINITY;
  #firstRound: { readonly rate: number; readonly seconds: number } | null = null;
  /**
   * The guest's dirty rate in the second pre-copy round. Later rounds are too short to measure it.
   */
  #secondRoundDirtyRate = 0;

  constructor(first: MigrationSample) {
    this.#startedAtUs = first.nowUs;
    this.#lastSample = first;
  }

  add(sample: MigrationSample): void {
    const { nowUs, dirtyBytesPerSec: rate, maxBandwidth } = sample;
    if (this.#lastSample.isCopying) this.#copyingUs += nowUs - this.#lastSample.nowUs;
    if (maxBandwidth > 0)
      this.#lowestBandwidthLimit = Math.min(this.#lowestBandwidthLimit, maxBandwidth);
    this.#lastSample = sample;
    if (rate === 0) return;
    this.#firstRound ??= { rate, seconds: this.#copyingUs / 1e6 };
    if (rate !== this.#firstRound.rate) this.#secondRoundDirtyRate ||= rate;
  }

  /**
   * Summarises the guest's behaviour, for estimating its next migration. Call it after the
   * migration has completed.
   */
  profile(): GuestProfile {
    const { totalBytes, zeroPages, wireBytes, nowUs } = this.#lastSample;
    const { duplicatePages, deltaPages, compressedPages, rawPages } = this.#lastSample;
    const sentBytes = (duplicatePages + deltaPages + compressedPages + rawPages) * PAGE_BYTES;
    const { rate, seconds } = this.#firstRound ?? { rate: 0, seconds: 0 };
    const hasHotSet = rate < HOT_SET_RATE_RATIO_MAX * this.#secondRoundDirtyRate;
    return {
      filledBytes: Math.max(0, totalBytes - zeroPages * PAGE_BYTES),
      codecGain: Math.max(1, sentBytes / Math.max(1, wireBytes)),
      dirtyBytesPerSec: hasHotSet ? this.#secondRoundDirtyRate : rate,
      hotBytes: hasHotSet ? rate * seconds : totalBytes,
      fixedMs: (nowUs - this.#startedAtUs - this.#copyingUs) / 1000,
    };
  }

  /** Bytes per second on the wire, or null if the migration was too small or was rate-limited. */
  linkBytesPerSec(): number | null {
    const { wireBytes } = this.#lastSample;
    if (wireBytes < RATE_SAMPLE_BYTES_MIN || this.#copyingUs === 0) return null;
    const rate = (wireBytes / this.#copyingUs) * 1e6;
    return rate < AT_BANDWIDTH_LIMIT_FRACTION * this.#lowestBandwidthLimit ? rate : null;
  }
}
