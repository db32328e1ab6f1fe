/**
 * Chooses a link's number of bulk streams: adds streams while goodput rises, and drops slow
 * streams. Pure; the caller supplies one sample per interval and performs the effects.
 */
import { assert } from '../../util/assert.ts';
import { median } from '../../util/median.ts';

export interface StreamTunerOptions {
  readonly streamsMin: number;
  readonly streamsMax: number;
  /** The pause before the next trial, after added streams did not help. */
  readonly coolDownUs: number;
}

export interface LaneThroughputSample {
  readonly lane: number;
  /** Bytes that the peer acknowledged during the interval. */
  readonly ackedBytes: number;
}

export interface StreamTunerInput {
  readonly nowUs: number;
  readonly elapsedUs: number;
  /** One sample per bulk stream of the link, oldest stream first. */
  readonly lanes: readonly LaneThroughputSample[];
  /** The sender always had data. If not, the sample says nothing about the network's capacity. */
  readonly isSaturated: boolean;
}

export type StreamTunerEffect =
  | { readonly type: 'addLane'; readonly reason: string }
  | { readonly type: 'dropLane'; readonly lane: number; readonly reason: string };

/** Added streams must raise goodput by more than this factor. */
const GOODPUT_GAIN_MIN = 1.05;
/** A stream is dropped if the link's fastest stream is more than this many times faster. */
const SLOW_STREAM_DROP_RATIO = 4;
/** Decisions use the median of three samples, so that one hiccup changes nothing. */
const SAMPLES_PER_DECISION = 3;

export class StreamCountTuner {
  readonly #options: StreamTunerOptions;
  readonly #recentRatesByLane = new Map<number, number[]>();
  #goodputSamples: number[] = [];
  /** The goodput before the latest streams were added on trial, or null if no trial is running. */
  #goodputBeforeTrial: number | null = null;
  #streamsAddedInTrial = 0;
  #coolDownUntilUs = 0;

  constructor(options: StreamTunerOptions) {
    assert(options.streamsMin >= 1, 'at least one stream');
    assert(options.streamsMax >= options.streamsMin, 'streamsMax is not below streamsMin');
    this.#options = options;
  }

  step(input: StreamTunerInput): readonly StreamTunerEffect[] {
    const { lanes } = input;
    if (lanes.length < this.#options.streamsMin) {
      this.#clearSamples();
      return [{ type: 'addLane', reason: `fewer than ${this.#options.streamsMin} streams` }];
    }
    if (!input.isSaturated || input.elapsedUs <= 0) return [];
    this.#recordSample(input);
    if (this.#goodputSamples.length < SAMPLES_PER_DECISION) return [];
    const goodput = median(this.#goodputSamples);
    const dropLaneEffect = this.#slowLaneDropEffect();
    if (dropLaneEffect !== null && lanes.length > this.#options.streamsMin) {
      this.#startCoolDown(input);
      return [dropLaneEffect];
    }
    return this.#adjustStreamCount(input, goodput);
  }

  #adjustStreamCount(input: StreamTunerInput, goodput: number): readonly StreamTunerEffect[] {
    const before = this.#goodputBeforeTrial;
    this.#goodputBeforeTrial = null;
    if (before !== null && goodput <= before * GOODPUT_GAIN_MIN) {
      this.#startCoolDown(input);
      const dropCount = Math.min(
        this.#streamsAddedInTrial,
        input.lanes.length - this.#options.streamsMin,
      );
      if (dropCount <= 0) return [];
      const reason = `${describeAddedStreams(this.#streamsAddedInTrial)} changed goodput by ${formatPercentChange(before, goodput)}`;
      const newestLanes = input.lanes.slice(-dropCount).reverse();
      return newestLanes.map(({ lane }) => ({ type: 'dropLane', lane, reason }));
    }
    if (input.nowUs < this.#coolDownUntilUs || input.lanes.length >= this.#options.streamsMax) {
      return [];
    }
    this.#clearSamples();
    this.#goodputBeforeTrial = goodput;
    const { length } = input.lanes;
    // Add a quarter more streams, and at least one. With many streams, the gain from a single extra
    // one would be too small to measure.
    const addCount = Math.min(Math.max(1, length >> 2), this.#options.streamsMax - length);
    const reason =
      before === null
        ? `trying ${length + addCount} streams`
        : `${describeAddedStreams(this.#streamsAddedInTrial)} changed goodput by ${formatPercentChange(before, goodput)}`;
    this.#streamsAddedInTrial = addCount;
    return Array.from({ length: addCount }, () => ({ type: 'addLane', reason }));
  }

  #recordSample(input: StreamTunerInput): void {
    const total = input.lanes.reduce((sum, lane) => sum + lane.ackedBytes, 0);
    this.#goodputSamples = [...this.#goodputSamples, total / input.elapsedUs].slice(
      -SAMPLES_PER_DECISION,
    );
    const currentLanes = new Set(input.lanes.map(({ lane }) => lane));
    for (const lane of this.#recentRatesByLane.keys())
      if (!currentLanes.has(lane)) this.#recentRatesByLane.delete(lane);
    for (const { lane, ackedBytes } of input.lanes) {
      const rates = this.#recentRatesByLane.get(lane) ?? [];
      this.#recentRatesByLane.set(
        lane,
        [...rates, ackedBytes / input.elapsedUs].slice(-SAMPLES_PER_DECISION),
      );
    }
  }

  #slowLaneDropEffect(): (StreamTunerEffect & { type: 'dropLane' }) | null {
    const rates = [...this.#recentRatesByLane]
      .filter(([, samples]) => samples.length === SAMPLES_PER_DECISION)
      .map(([lane, samples]) => ({ lane, rate: median(samples) }))
      .sort((a, b) => a.rate - b.rate);
    const [slowestLane, best] = [rates[0], rates[rates.length - 1]];
    if (
      slowestLane === undefined ||
      best === undefined ||
      slowestLane.rate * SLOW_STREAM_DROP_RATIO >= best.rate
    ) {
      return null;
    }
    const percentOfBestText = `${Math.round((slowestLane.rate / best.rate) * 100)} % of the best`;
    return {
      type: 'dropLane',
      lane: slowestLane.lane,
      reason: `stream ${slowestLane.lane} has ${percentOfBestText}`,
    };
  }

  #startCoolDown(input: StreamTunerInput): void {
    this.#clearSamples();
    this.#coolDownUntilUs = input.nowUs + this.#options.coolDownUs;
  }

  /** Discards the goodput samples, because they no longer apply once the stream count changes. */
  #clearSamples(): void {
    this.#goodputSamples = [];
    this.#recentRatesByLane.clear();
    this.#goodputBeforeTrial = null;
  }
}

function describeAddedStreams(addCount: number): string {
  return addCount === 1 ? 'the last stream' : `the last ${addCount} streams`;
}

function formatPercentChange(before: number, after: number): string {
  if (before === 0) return 'everything';
  const change = (after / before - 1) * 100;
  return `${change >= 0 ? '+' : ''}${change.toFixed(1)} %`;
}
