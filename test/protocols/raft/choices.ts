/**
 * All of a run's randomness comes from one byte stream, defined by a seed and a length, which
 * fast-check generates and shrinks. Zero is the harmless choice, and the stream yields zeros after
 * its end.
 */
export interface Schedule {
  readonly seed: number;
  readonly length: number;
}

export class Choices {
  readonly #stream: { below(bound: number): number };
  readonly #length: number;
  #at = 0;

  constructor({ seed, length }: Schedule) {
    this.#stream = seededStream(seed);
    this.#length = length;
  }

  get isExhausted(): boolean {
    return this.#at >= this.#length;
  }

  byte(): number {
    this.#at += 1;
    return this.#at > this.#length ? 0 : this.#stream.below(256);
  }
}

/** A small random number generator with separate state for each replica. */
export function seededStream(seed: number): { below(bound: number): number } {
  let state = (Math.imul(seed, 2654435761) ^ 0x9e3779b9) >>> 0 || 1;
  const next = (): number => {
    state ^= state << 13;
    state ^= state >>> 17;
    state ^= state << 5;
    state >>>= 0;
    return state;
  };
  return { below: (bound) => (next() * 2 ** 20 + (next() >>> 12)) % bound };
}
