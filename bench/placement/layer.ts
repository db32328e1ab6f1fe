/**
 * A dense layer trained with Adam (Kingma and Ba, 2015). The DQN and LSTM baselines are built from
 * it.
 */
import type { SeededRandomStream } from '../../src/util/seeded-stream.ts';

interface Weight {
  value: number;
  gradient: number;
  mean: number;
  square: number;
}

const MEAN_DECAY = 0.9;
const SQUARE_DECAY = 0.999;

export class Layer {
  /** A row for each output; the last weight of a row is its bias. */
  readonly rows: readonly (readonly Weight[])[];
  #steps = 0;

  constructor(inputs: number, outputs: number, chance: SeededRandomStream) {
    const weight = (): Weight => {
      const value = (chance.below(2_001) / 1_000 - 1) / Math.sqrt(inputs);
      return { value, gradient: 0, mean: 0, square: 0 };
    };
    this.rows = Array.from({ length: outputs }, () => Array.from({ length: inputs + 1 }, weight));
  }

  forward(input: readonly number[]): number[] {
    return this.rows.map((row) => {
      let sum = (row[input.length] as Weight).value;
      for (let at = 0; at < input.length; at += 1) {
        sum += (row[at] as Weight).value * (input[at] as number);
      }
      return sum;
    });
  }

  /** Adds to the gradients of the weights, and returns the gradient of `input`. */
  backward(input: readonly number[], ofOutput: readonly number[]): number[] {
    const ofInput = input.map(() => 0);
    this.rows.forEach((row, output) => {
      const slope = ofOutput[output] as number;
      (row[input.length] as Weight).gradient += slope;
      for (let at = 0; at < input.length; at += 1) {
        const weight = row[at] as Weight;
        weight.gradient += slope * (input[at] as number);
        ofInput[at] = (ofInput[at] as number) + slope * weight.value;
      }
    });
    return ofInput;
  }

  learn(rate: number): void {
    this.#steps += 1;
    const unbiased = Math.sqrt(1 - SQUARE_DECAY ** this.#steps) / (1 - MEAN_DECAY ** this.#steps);
    for (const weight of this.rows.flat()) {
      weight.mean += (1 - MEAN_DECAY) * (weight.gradient - weight.mean);
      weight.square += (1 - SQUARE_DECAY) * (weight.gradient ** 2 - weight.square);
      weight.value -= (rate * unbiased * weight.mean) / (Math.sqrt(weight.square) + 1e-8);
      weight.gradient = 0;
    }
  }

  copyFrom(other: Layer): void {
    const values = other.rows.flat();
    for (const [at, weight] of this.rows.flat().entries()) weight.value = values[at]?.value ?? 0;
  }
}
