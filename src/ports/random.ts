/**
 * The source of randomness. Each use has its own labelled stream, so adding a draw to one does not
 * change the others.
 */
export interface Random {
  stream(label: string): RandomStream;
  /** Unpredictable bytes for nonces and identifiers. */
  bytes(count: number): Uint8Array;
}

/** A stream's position is part of the state of the core that owns the stream. */
export interface RandomStream {
  /** Uniform integer in `[0, bound)`; `bound` is a safe integer above 0. */
  below(bound: number): number;
}
