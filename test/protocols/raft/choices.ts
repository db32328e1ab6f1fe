/**
 * All of a run's randomness comes from one byte stream, defined by a seed and a length, which
 * fast-check generates and shrinks. Zero is the harmless choice, and the stream yields zeros after
 * its end.
 */
export interface Schedule {
  readonly seed: number;
  readonly length: number;
  /** Clients and faults pause now and then, for long enough that the cluster may rest. */
  readonly hasLulls?: boolean;
}

export class Choices {
  readonly #stream: { below(bound: number): number };
  readonly #length: number;
  readonly #hasLulls: boolean;
  #at = 0;
  #lullEndUs = 0;

  constructor({ seed, length, hasLulls = false }: Schedule) {
    this.#hasLulls = hasLulls;
    this.#stream = seededStream(seed);
    this.#length = length;
  }

  get isExhausted(): boolean {
    return this.#at >= this.#length;
  }

  isLull(timeUs: number): boolean {
    if (this.#hasLulls && timeUs >= this.#lullEndUs && this.byte() >= 250)
      this.#lullEndUs = timeUs + this.byte() * 10_000;
    return timeUs < this.#lullEndUs;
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
