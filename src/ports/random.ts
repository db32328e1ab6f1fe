/**
 * The source of randomness. Each use has its own labelled stream, so adding a draw to one does not
 * change the others.
 */
export interface Random {
  stream(label: string): RandomStream;
  /** Unpredictable bytes for nonces and identifiers. */
  bytes(count: number): Uint8Array;
}

/**
 * A sequence of random numbers. Each draw advances it, so it counts as part of the state of the
 * state machine that owns it.
 */
export interface RandomStream {
  /** Uniform integer in `[0, bound)`; `bound` is a safe integer above 0. */
  below(bound: number): number;
}
