/**
 * A small LSTM as a contender for the forecast of a link. Rates go in and out as logarithms of their ratio to the mean of the
 * window, so that one model serves links of any speed.
 */
import { HORIZON_SAMPLES } from '../../src/protocols/forecast/link-forecast.ts';
import { sum } from '../../src/protocols/placement/schedule/fair-shares.ts';
import { type SeededRandomStream, seededRandomStream } from '../../src/util/seeded-stream.ts';
import { Layer } from './layer.ts';

/** Two minutes of samples. */
const WINDOW = 24;
const CELLS = 8;
const BATCH = 16;
const RATE = 0.01;

/** A cell after one sample: its four gates, and its state before and after. */
type Cell = Readonly<Record<'write' | 'keep' | 'show' | 'news' | 'before' | 'state', number>>;

export class Lstm {
  readonly gates: Layer;
  readonly head: Layer;

  constructor(chance: SeededRandomStream) {
    this.gates = new Layer(CELLS + 1, 4 * CELLS, chance);
    this.head = new Layer(CELLS, 1, chance);
  }

  /** Predicts the mean rate of the next 30 s from the end of `history`. */
  forecast(history: readonly number[]): number {
    return this.#forward(history).forecast;
  }

  /** Accumulates the gradient of |ln(forecast / actual)| by backpropagation through time. */
  backward(history: readonly number[], actual: number): void {
    const { steps, hidden, forecast } = this.#forward(history);
    let ofHidden = this.head.backward(hidden, [Math.sign(forecast - actual)]);
    const ofStates = hidden.map(() => 0);
    for (const { input, cells } of steps.reverse()) {
      const ofGates: number[] = [];
      cells.forEach(({ write, keep, show, news: candidate, before, state }, at) => {
        const [slope, shown] = [ofHidden[at] ?? 0, Math.tanh(state)];
        const ofState = (ofStates[at] ?? 0) + slope * show * (1 - shown ** 2);
        ofStates[at] = ofState * keep;
        ofGates.push(
          ofState * candidate * write * (1 - write),
          ofState * before * keep * (1 - keep),
          slope * shown * show * (1 - show),
          ofState * write * (1 - candidate ** 2),
        );
      });
      ofHidden = this.gates.backward(input, ofGates);
    }
  }

  #forward(history: readonly number[]) {
    const window = history.slice(-WINDOW);
    const mean = Math.max(1, sum(window) / window.length);
    const steps: { readonly input: number[]; readonly cells: Cell[] }[] = [];
    let hidden: number[] = Array(CELLS).fill(0);
    for (const rate of window) {
      const input = [...hidden, Math.log(Math.max(0.02, rate / mean))];
      const sums = this.gates.forward(input);
      const cells = hidden.map((_, at): Cell => {
        const gate = (which: number): number => sums[4 * at + which] ?? 0;
        const [write, keep, show] = [sigmoid(gate(0)), sigmoid(gate(1) + 1), sigmoid(gate(2))];
        const [candidate, before] = [Math.tanh(gate(3)), steps.at(-1)?.cells[at]?.state ?? 0];
        return {
          write,
          keep,
          show,
          news: candidate,
          before,
          state: keep * before + write * candidate,
        };
      });
      hidden = cells.map(({ show, state }) => show * Math.tanh(state));
      steps.push({ input, cells });
    }
    return { steps, hidden, forecast: mean * Math.exp(this.head.forward(hidden)[0] ?? 0) };
  }
}

/** The same traces give the same model. */
export function trainLstm(traces: readonly (readonly number[])[], batches: number): Lstm {
  const chance = seededRandomStream(18);
  const model = new Lstm(chance);
  const usable = traces.filter(({ length }) => length > WINDOW + HORIZON_SAMPLES);
  for (let batch = 0; batch < batches && usable.length > 0; batch += 1) {
    for (let example = 0; example < BATCH; example += 1) {
      const trace = usable[chance.below(usable.length)] ?? [];
      const now = WINDOW + chance.below(trace.length - WINDOW - HORIZON_SAMPLES + 1);
      model.backward(
        trace.slice(now - WINDOW, now),
        sum(trace.slice(now, now + HORIZON_SAMPLES)) / HORIZON_SAMPLES,
      );
    }
    for (const layer of [model.gates, model.head]) layer.learn(RATE * (1 - batch / batches));
  }
  return model;
}

function sigmoid(value: number): number {
  return 1 / (1 + Math.exp(-value));
}
