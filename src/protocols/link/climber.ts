/**
 * Chooses a link's number of bulk streams: adds streams while goodput rises, and drops slow
 * streams. Pure; the caller supplies one sample per interval and performs the effects.
 */
import { assert } from '../../util/assert.ts';

export interface ClimberOptions {
  readonly streamsMin: number;
  readonly streamsMax: number;
  /** The pause before the next trial, after added streams did not help. */
  readonly coolDownUs: number;
}

export interface LaneSample {
  readonly lane: number;
  /** Bytes that the peer acknowledged during the interval. */
  readonly ackedBytes: number;
}

export interface ClimberInput {
  readonly nowUs: number;
  readonly elapsedUs: number;
  /** One sample per bulk stream of the link, oldest stream first. */
  readonly lanes: readonly LaneSample[];
  /** The sender always had data. If not, the sample says nothing about the network's capacity. */
  readonly saturated: boolean;
}

export type ClimberEffect =
  | { readonly type: 'addLane'; readonly reason: string }
  | { readonly type: 'dropLane'; readonly lane: number; readonly reason: string };

/** Added streams must raise goodput by more than this factor. */
const GOODPUT_GAIN_MIN = 1.05;
/** A stream is dropped if the link's fastest stream is more than this many times faster. */
const SLOW_STREAM_FACTOR = 4;
/** Decisions use the median of three samples, so that one hiccup changes nothing. */
const SAMPLES = 3;

export class StreamClimber {
  readonly #options: ClimberOptions;
  readonly #lanes = new Map<number, number[]>();
  #samples: number[] = [];
  /** The goodput before the latest streams were added on trial, or null if no trial is running. */
  #goodputBeforeTrial: number | null = null;
  #onTrial = 0;
  #coolDownUntilUs = 0;

  constructor(options: ClimberOptions) {
    assert(options.streamsMin >= 1, 'at least one stream');
    assert(options.streamsMax >= options.streamsMin, 'streamsMax is not below streamsMin');
    this.#options = options;
  }

  step(input: ClimberInput): readonly ClimberEffect[] {
    const { lanes } = input;
    if (lanes.length < this.#options.streamsMin) {
      this.#clearSamples();
      return [{ type: 'addLane', reason: `fewer than ${this.#options.streamsMin} streams` }];
    }
    if (!input.saturated || input.elapsedUs <= 0) return [];
    this.#record(input);
    if (this.#samples.length < SAMPLES) return [];
    const goodput = median(this.#samples);
    const slow = this.#slowLane();
    if (slow !== null && lanes.length > this.#options.streamsMin) {
      this.#startCoolDown(input);
      return [slow];
    }
    return this.#adjustStreamCount(input, goodput);
  }

  #adjustStreamCount(input: ClimberInput, goodput: number): readonly ClimberEffect[] {
    const before = this.#goodputBeforeTrial;
    this.#goodputBeforeTrial = null;
    if (before !== null && goodput <= before * GOODPUT_GAIN_MIN) {
      this.#startCoolDown(input);
      const spare = Math.min(this.#onTrial, input.lanes.length - this.#options.streamsMin);
      if (spare <= 0) return [];
      const reason = `${describeLastStreams(this.#onTrial)} changed goodput by ${formatPercentChange(before, goodput)}`;
      const newest = input.lanes.slice(-spare).reverse();
      return newest.map(({ lane }) => ({ type: 'dropLane', lane, reason }));
    }
    if (input.nowUs < this.#coolDownUntilUs || input.lanes.length >= this.#options.streamsMax) {
      return [];
    }
    this.#clearSamples();
    this.#goodputBeforeTrial = goodput;
    const { length } = input.lanes;
    // Add a quarter more streams, and at least one. With many streams, the gain from a single extra
    // one would be too small to measure.
    const count = Math.min(Math.max(1, length >> 2), this.#options.streamsMax - length);
    const reason =
      before === null
        ? `trying ${length + count} streams`
        : `${describeLastStreams(this.#onTrial)} changed goodput by ${formatPercentChange(before, goodput)}`;
    this.#onTrial = count;
    return Array.from({ length: count }, () => ({ type: 'addLane', reason }));
  }

  #record(input: ClimberInput): void {
    const total = input.lanes.reduce((sum, lane) => sum + lane.ackedBytes, 0);
    this.#samples = [...this.#samples, total / input.elapsedUs].slice(-SAMPLES);
    const present = new Set(input.lanes.map(({ lane }) => lane));
    for (const lane of this.#lanes.keys()) if (!present.has(lane)) this.#lanes.delete(lane);
    for (const { lane, ackedBytes } of input.lanes) {
      const rates = this.#lanes.get(lane) ?? [];
      this.#lanes.set(lane, [...rates, ackedBytes / input.elapsedUs].slice(-SAMPLES));
    }
  }

  #slowLane(): (ClimberEffect & { type: 'dropLane' }) | null {
    const rates = [...this.#lanes]
      .filter(([, samples]) => samples.length === SAMPLES)
      .map(([lane, samples]) => ({ lane, rate: median(samples) }))
      .sort((a, b) => a.rate - b.rate);
    const [worst, best] = [rates[0], rates[rates.length - 1]];
    if (worst === undefined || best === undefined || worst.rate * SLOW_STREAM_FACTOR >= best.rate) {
      return null;
    }
    const part = `${Math.round((worst.rate / best.rate) * 100)} % of the best`;
    return { type: 'dropLane', lane: worst.lane, reason: `stream ${worst.lane} has ${part}` };
  }

  #startCoolDown(input: ClimberInput): void {
    this.#clearSamples();
    this.#coolDownUntilUs = input.nowUs + this.#options.coolDownUs;
  }

  /** Discards the goodput samples, because they no longer apply once the stream count changes. */
  #clearSamples(): void {
    this.#samples = [];
    this.#lanes.clear();
    this.#goodputBeforeTrial = null;
  }
}

function median(values: readonly number[]): number {
  const sorted = [...values].sort((a, b) => a - b);
  return sorted[Math.floor(sorted.length / 2)] ?? 0;
}

function describeLastStreams(count: number): string {
  return count === 1 ? 'the last stream' : `the last ${count} streams`;
}

function formatPercentChange(before: number, after: number): string {
  if (before === 0) return 'everything';
  const change = (after / before - 1) * 100;
  return `${change >= 0 ? '+' : ''}${change.toFixed(1)} %`;
}
