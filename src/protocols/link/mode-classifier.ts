/**
 * Chooses a link's mode (`datacenter`, `hybrid` or `internet`) from the medians of its recent
 * measurements. The confidence is the fraction of those measurements that suggest the same mode.
 * Without enough evidence the current mode stays.
 */
import type { LinkMode } from '../../ports/link-mode.ts';
import { assert } from '../../util/assert.ts';
import type { Bounds, PathSample } from './mode-path.ts';

export interface ModeThresholds {
  /** A fast link with a round-trip time below this is classified as a `datacenter` link. */
  readonly nearUs: number;
  /** A link with a round-trip time above this is classified as an `internet` link. */
  readonly farUs: number;
  /** A link with less bandwidth than this is classified as an `internet` link. */
  readonly wideBytesPerSec: number;
  /** To leave the current mode, a threshold must be exceeded by this fraction. */
  readonly hysteresis: number;
  /** The fraction of samples that must suggest the same mode, ignoring inconclusive samples. */
  readonly confidence: number;
  readonly samples: number;
}

export const MODE_THRESHOLDS: ModeThresholds = {
  nearUs: 10_000,
  farUs: 50_000,
  wideBytesPerSec: 125_000_000,
  hysteresis: 0.2,
  confidence: 0.7,
  samples: 10,
};

/** The medians of a link's recent measurements. */
export interface PathEstimate {
  readonly rttUs: Bounds;
  readonly bytesPerSec: Bounds;
  readonly lossShare: number | null;
  readonly jitterUs: number | null;
}

export interface Verdict {
  readonly mode: LinkMode;
  readonly confidence: number;
  /** When the latest unbroken run of samples that suggest this mode began. */
  readonly sinceUs: number;
  readonly reason: string;
}

/** Samples expire, because an idle link produces few and its window could otherwise be very old. */
const AGE_MAX_US = 30_000_000;

export class ModeClassifier {
  readonly #thresholds: ModeThresholds;
  #window: PathSample[] = [];

  constructor(thresholds: ModeThresholds = MODE_THRESHOLDS) {
    assert(thresholds.nearUs <= thresholds.farUs, 'nearUs is at most farUs');
    assert(thresholds.samples >= 1, 'a window has samples');
    this.#thresholds = thresholds;
  }

  add(sample: PathSample): void {
    const isKnown = [sample.rttUs, sample.bytesPerSec].some(
      ({ least, most }) => least !== null || most !== null,
    );
    if (!isKnown) return;
    const freshUs = sample.atUs - AGE_MAX_US;
    this.#window = [...this.#window.filter(({ atUs }) => atUs >= freshUs), sample];
    this.#window = this.#window.slice(-this.#thresholds.samples);
  }

  forget(): void {
    this.#window = [];
  }

  estimate(): PathEstimate {
    const of = (pick: (sample: PathSample) => number | null): number | null =>
      median(this.#window.map(pick).filter((value) => value !== null));
    return {
      rttUs: { least: of(({ rttUs }) => rttUs.least), most: of(({ rttUs }) => rttUs.most) },
      bytesPerSec: {
        least: of(({ bytesPerSec }) => bytesPerSec.least),
        most: of(({ bytesPerSec }) => bytesPerSec.most),
      },
      lossShare: of(({ lossShare }) => lossShare),
      jitterUs: of(({ jitterUs }) => jitterUs),
    };
  }

  /** Returns null while the samples are too few or disagree. */
  verdict(current: LinkMode): Verdict | null {
    if (this.#window.length < this.#thresholds.samples) return null;
    const estimate = this.estimate();
    const mode = classify(estimate, current, this.#thresholds);
    if (mode === null) return null;
    const votes = this.#window.map((sample) => classify(sample, current, this.#thresholds));
    const counted = votes.filter((vote) => vote !== null);
    const confidence = counted.filter((vote) => vote === mode).length / (counted.length || 1);
    if (confidence < this.#thresholds.confidence) return null;
    let first = votes.length - 1;
    while (first > 0 && votes[first - 1] === mode) first -= 1;
    const sinceUs = this.#window[first]?.atUs ?? 0;
    return { mode, confidence, sinceUs, reason: describe(estimate) };
  }
}

/**
 * The link mode that the measured round-trip time and bandwidth call for. Returns null if the
 * measurements are too imprecise to rule out the `current` mode or to confirm one.
 */
export function classify(
  { rttUs, bytesPerSec }: Pick<PathEstimate, 'rttUs' | 'bytesPerSec'>,
  current: LinkMode,
  thresholds: ModeThresholds,
): LinkMode | null {
  const { nearUs, farUs, wideBytesPerSec } = withHysteresis(current, thresholds);
  const isFar = rttUs.least !== null && rttUs.least > farUs;
  const isNarrow = bytesPerSec.most !== null && bytesPerSec.most < wideBytesPerSec;
  if (isFar || isNarrow) return 'internet';
  const isNear = rttUs.most !== null && rttUs.most < nearUs;
  const isWide = bytesPerSec.least !== null && bytesPerSec.least >= wideBytesPerSec;
  if (isNear) return isWide ? 'datacenter' : null;
  const isNotNear = rttUs.least !== null && rttUs.least >= nearUs;
  const isNotFar = rttUs.most !== null && rttUs.most <= farUs;
  if (!isNotNear) return null;
  if (isNotFar && isWide) return 'hybrid';
  // The round-trip time rules out `datacenter`, but fits both other modes.
  return current === 'datacenter' ? 'hybrid' : null;
}

/** The thresholds with hysteresis applied in favour of the current mode. */
function withHysteresis(current: LinkMode, thresholds: ModeThresholds): ModeThresholds {
  const { nearUs, farUs, wideBytesPerSec, hysteresis } = thresholds;
  const [more, less] = [1 + hysteresis, 1 - hysteresis];
  return {
    ...thresholds,
    nearUs: nearUs * (current === 'datacenter' ? more : less),
    farUs: farUs * (current === 'internet' ? less : more),
    wideBytesPerSec: wideBytesPerSec * (current === 'internet' ? more : less),
  };
}

function describe({ rttUs, bytesPerSec }: PathEstimate): string {
  const ms = (us: number): string => `${(us / 1000).toFixed(1)} ms`;
  const rate = (value: number): string => `${((value * 8) / 1e6).toFixed(0)} Mbit/s`;
  return `round trip ${formatBounds(rttUs, ms)}, rate ${formatBounds(bytesPerSec, rate)}`;
}

function formatBounds({ least, most }: Bounds, show: (value: number) => string): string {
  if (least !== null && most !== null) {
    return show(least) === show(most) ? show(least) : `${show(least)} to ${show(most)}`;
  }
  if (least !== null) return `at least ${show(least)}`;
  return most === null ? 'unknown' : `at most ${show(most)}`;
}

function median(values: readonly number[]): number | null {
  const sorted = [...values].sort((a, b) => a - b);
  return sorted[Math.floor(sorted.length / 2)] ?? null;
}
