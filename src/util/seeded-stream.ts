/** Seeded random numbers for repeatable searches. Fast, and unfit for secrets. */
export interface SeededRandomStream {
  /** Uniform integer in `[0, bound)`; `bound` is at most 2^31. */
  below(bound: number): number;
}

/**
 * A SplitMix-style generator: a 32-bit counter, scrambled by two multiplications. Every seed has
 * the full period of 2^32.
 */
export function seededRandomStream(seed: number): SeededRandomStream {
  let state = seed | 0;
  return {
    below: (bound) => {
      state = (state + 0x9e3779b9) | 0;
      let mixed = Math.imul(state ^ (state >>> 16), 0x21f0aaad);
      mixed = Math.imul(mixed ^ (mixed >>> 15), 0x735a2d97);
      return Math.floor((((mixed ^ (mixed >>> 15)) >>> 0) / 2 ** 32) * bound);
    },
  };
}
