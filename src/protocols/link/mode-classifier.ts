/**
 * Chooses a link's mode (`datacenter`, `hybrid` or `internet`) from the medians of its recent
 * measurements. The confidence is the fraction of those measurements that suggest the same mode.
 * Without enough evidence the current mode stays.
 */
import type { LinkMode } from '../../ports/link-mode.ts';
import { assert } from '../../util/assert.ts';
import type { MeasurementBounds, PathSample } from './path-meter.ts';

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

export const DEFAULT_MODE_THRESHOLDS: ModeThresholds = {
  nearUs: 10_000,
  farUs: 50_000,
  wideBytesPerSec: 125_000_000,
  hysteresis: 0.2,
  confidence: 0.7,
  samples: 10,
};

/** The medians of a link's recent measurements. */
export interface PathEstimate {
  readonly rttUs: MeasurementBounds;
  readonly bytesPerSec: MeasurementBounds;
}

export interface ModeVerdict {
  readonly mode: LinkMode;
  readonly confidence: number;
  /** When the latest unbroken run of samples that suggest this mode began. */
  readonly sinceUs: number;
  readonly reason: string;
}

/** Samples expire, because an idle link produces few and its window could otherwise be very old. */
const SAMPLE_AGE_MAX_US = 30_000_000;

export class ModeClassifier {
  readonly #thresholds: ModeThresholds;
  #recentSamples: PathSample[] = [];

  constructor(thresholds: ModeThresholds = DEFAULT_MODE_THRESHOLDS) {
    assert(thresholds.nearUs <= thresholds.farUs, 'nearUs is at most farUs');
    assert(thresholds.samples >= 1, 'a window has samples');
    this.#thresholds = thresholds;
  }

  add(sample: PathSample): void {
    const { atUs, rttUs, bytesPerSec } = sample;
    const samples = this.#recentSamples;
    if (isKnown(rttUs) || isKnown(bytesPerSec)) samples.push(sample);
    while (
      samples.length > this.#thresholds.samples ||
      (samples[0]?.atUs ?? atUs) < atUs - SAMPLE_AGE_MAX_US
    )
      samples.shift();
  }

  /** Whether there is no sample, or the latest suggests another mode. */
  isInDoubt(current: LinkMode): boolean {
    const latest = this.#recentSamples.at(-1);
    if (latest === undefined) return true;
    return (classifyPath(latest, current, this.#thresholds) ?? current) !== current;
  }

  forget(): void {
    this.#recentSamples = [];
  }

  estimate(): PathEstimate {
    const medianOf = (pick: (sample: PathSample) => number | null): number | null =>
      median(this.#recentSamples.map(pick).filter((value) => value !== null));
    return {
      rttUs: {
        lowerBound: medianOf(({ rttUs }) => rttUs.lowerBound),
        upperBound: medianOf(({ rttUs }) => rttUs.upperBound),
      },
      bytesPerSec: {
        lowerBound: medianOf(({ bytesPerSec }) => bytesPerSec.lowerBound),
        upperBound: medianOf(({ bytesPerSec }) => bytesPerSec.upperBound),
      },
    };
  }

  /** Returns null while the samples are too few or disagree. */
  verdict(current: LinkMode): ModeVerdict | null {
    if (this.#recentSamples.length < this.#thresholds.samples) return null;
    const votes = this.#recentSamples.map((sample) =>
      classifyPath(sample, current, this.#thresholds),
    );
    const conclusiveVotes = votes.filter((vote) => vote !== null);
    if (conclusiveVotes.length === 0) return null;
    const estimate = this.estimate();
    const mode = classifyPath(estimate, current, this.#thresholds);
    if (mode === null) return null;
    const confidence =
      conclusiveVotes.filter((vote) => vote === mode).length / conclusiveVotes.length;
    if (confidence < this.#thresholds.confidence) return null;
    let sameModeStartIndex = votes.length - 1;
    while (sameModeStartIndex > 0 && votes[sameModeStartIndex - 1] === mode)
      sameModeStartIndex -= 1;
    const sinceUs = this.#recentSamples[sameModeStartIndex]?.atUs ?? 0;
    return { mode, confidence, sinceUs, reason: describeEstimate(estimate) };
  }
}

/**
 * The link mode that the measured round-trip time and bandwidth call for. Returns null if the
 * measurements are too imprecise to rule out the `current` mode or to confirm one.
 */
export function classifyPath(
  { rttUs, bytesPerSec }: PathEstimate,
  current: LinkMode,
  thresholds: ModeThresholds,
): LinkMode | null {
  const { nearUs, farUs, wideBytesPerSec } = withHysteresis(current, thresholds);
  const isFar = rttUs.lowerBound !== null && rttUs.lowerBound > farUs;
  const isLowBandwidth =
    bytesPerSec.upperBound !== null && bytesPerSec.upperBound < wideBytesPerSec;
  if (isFar || isLowBandwidth) return 'internet';
  const isNear = rttUs.upperBound !== null && rttUs.upperBound < nearUs;
  const isHighBandwidth =
    bytesPerSec.lowerBound !== null && bytesPerSec.lowerBound >= wideBytesPerSec;
  if (isNear) return isHighBandwidth ? 'datacenter' : null;
  const isNotNear = rttUs.lowerBound !== null && rttUs.lowerBound >= nearUs;
  const isNotFar = rttUs.upperBound !== null && rttUs.upperBound <= farUs;
  if (!isNotNear) return null;
  if (isNotFar && isHighBandwidth) return 'hybrid';
  // The round-trip time rules out `datacenter`, but fits both other modes.
  return current === 'datacenter' ? 'hybrid' : null;
}

/** The thresholds with hysteresis applied in favour of the current mode. */
function withHysteresis(
  current: LinkMode,
  thresholds: ModeThresholds,
): Pick<ModeThresholds, 'nearUs' | 'farUs' | 'wideBytesPerSec'> {
  const { nearUs, farUs, wideBytesPerSec, hysteresis } = thresholds;
  const [raiseFactor, lowerFactor] = [1 + hysteresis, 1 - hysteresis];
  return {
    nearUs: nearUs * (current === 'datacenter' ? raiseFactor : lowerFactor),
    farUs: farUs * (current === 'internet' ? lowerFactor : raiseFactor),
    wideBytesPerSec: wideBytesPerSec * (current === 'internet' ? raiseFactor : lowerFactor),
  };
}

function isKnown({ lowerBound, upperBound }: MeasurementBounds): boolean {
  return lowerBound !== null || upperBound !== null;
}

function describeEstimate({ rttUs, bytesPerSec }: PathEstimate): string {
  const ms = (us: number): string => `${(us / 1000).toFixed(1)} ms`;
  const rate = (value: number): string => `${((value * 8) / 1e6).toFixed(0)} Mbit/s`;
  return `round trip ${formatBounds(rttUs, ms)}, rate ${formatBounds(bytesPerSec, rate)}`;
}

function formatBounds(
  { lowerBound, upperBound }: MeasurementBounds,
  format: (value: number) => string,
): string {
  if (lowerBound !== null && upperBound !== null) {
    return format(lowerBound) === format(upperBound)
      ? format(lowerBound)
      : `${format(lowerBound)} to ${format(upperBound)}`;
  }
  if (lowerBound !== null) return `at least ${format(lowerBound)}`;
  return upperBound === null ? 'unknown' : `at most ${format(upperBound)}`;
}

function median(values: readonly number[]): number | null {
  const sorted = [...values].sort((a, b) => a - b);
  return sorted[Math.floor(sorted.length / 2)] ?? null;
}
