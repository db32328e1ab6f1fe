/** Samples a guest's writes during pre-copy, and has its hot pages sent last if that is worthwhile. */
import type { TransferProgress } from '../../ports/hypervisor.ts';
import type { WriteSample } from '../../ports/memory.ts';
import { type MeasuredWrites, peakLoad } from '../../protocols/migration/write-load.ts';
import type { Outcome } from '../../util/errors.ts';

/** On a link that is too fast to compress, a migration that ends sooner pays nothing. */
const FIRST_SAMPLE_AFTER_US = 900_000;
/** A sample takes about 20 ms of a core, so a quiet guest gets few. */
const SAMPLE_INTERVAL_US = { first: 100_000, busy: 300_000, quiet: 2_000_000 } as const;
const BUSY_LOAD_MIN = 0.25;
/** Finding the hot pages reads all RAM once more, and helps only with pages that are replaced. */
const REWRITTEN_SHARE_MIN = 0.5;
/** Buffers make the wire look faster over a shorter time. */
const LINK_RATE_WINDOW_US = 2_000_000;

export class WriteMeter {
  #sample: WriteSample | null = null;
  /** Stays set after a sample has failed. */
  #isSampling = false;
  #nextSampleAtUs: number;
  #wire: { readonly bytes: number; readonly atUs: number } | null = null;
  #peakBytesPerSec = 0;
  #latestBytesPerSec = 0;
  #knownBytesPerSec = 0;

  constructor(nowUs: number) {
    this.#nextSampleAtUs = nowUs + FIRST_SAMPLE_AFTER_US;
  }

  get measured(): MeasuredWrites | undefined {
    // A round of mostly zeros or references leaves the wire idle, and would make it look slow.
    const carriedBytesPerSec = this.#peakBytesPerSec || this.#latestBytesPerSec;
    const linkBytesPerSec = Math.max(carriedBytesPerSec, this.#knownBytesPerSec);
    return this.#sample === null ? undefined : { ...this.#sample, linkBytesPerSec };
  }

  /**
   * Takes this migration's share of the link's known rate. Returns true if a sample is due: the
   * caller takes it, and passes it to `onSampled`.
   */
  onProgress(progress: TransferProgress, knownBytesPerSec: number, nowUs: number): boolean {
    const { wireBytes, rawBytes, compressedPages } = progress;
    // The first pages only fill buffers, so the rate is measured from the next ones on.
    if (rawBytes === 0) return false;
    this.#knownBytesPerSec = knownBytesPerSec;
    this.#wire ??= { bytes: wireBytes, atUs: nowUs };
    const elapsedUs = Math.max(1, nowUs - this.#wire.atUs);
    this.#latestBytesPerSec = ((wireBytes - this.#wire.bytes) / elapsedUs) * 1e6;
    if (elapsedUs >= LINK_RATE_WINDOW_US) {
      this.#peakBytesPerSec = Math.max(this.#peakBytesPerSec, this.#latestBytesPerSec);
      this.#wire = { bytes: wireBytes, atUs: nowUs };
    }
    const isFirstDue = this.#sample === null && compressedPages > 0;
    if (this.#isSampling || (nowUs < this.#nextSampleAtUs && !isFirstDue)) return false;
    this.#isSampling = true;
    return true;
  }

  /** Returns true if the guest's hot pages should be deferred. */
  onSampled(outcome: Outcome<WriteSample>, nowUs: number): boolean {
    this.#sample = outcome.ok ? outcome.value : null;
    const { measured } = this;
    if (measured === undefined) return false;
    const isBusy = peakLoad(measured) >= BUSY_LOAD_MIN;
    const pace = measured.windows.length === 0 ? 'first' : isBusy ? 'busy' : 'quiet';
    this.#nextSampleAtUs = nowUs + SAMPLE_INTERVAL_US[pace];
    this.#isSampling = false;
    return isBusy && measured.rewrittenShare >= REWRITTEN_SHARE_MIN;
  }
}
