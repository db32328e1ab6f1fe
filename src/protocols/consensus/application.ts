/** The embedder's replicated state machine. Deterministic: no clock, randomness or host state. */
export interface Application {
  /** Must not throw. An invalid command is reported in the returned result. */
  execute(command: Uint8Array, index: number): Uint8Array;
  /** Must return identical bytes for the same state on every replica. */
  encode(): Uint8Array;
  /** The bytes of `encode` in parts that never change. A large state can so avoid one long copy. */
  encodeInParts?(): readonly Uint8Array[];
  restore(bytes: Uint8Array): void;
}

/** A replicated state machine for hosts that do not trust each other: every command is signed by its author. */
export interface SignedCommandApplication {
  /** Must not throw. An invalid command is reported in the result. `author` is a host id. */
  execute(command: Uint8Array, author: string): Uint8Array;
  /** Must return identical bytes for the same state on every replica. */
  encode(): Uint8Array;
  restore(bytes: Uint8Array): void;
}

/** Identifies a snapshot by the SHA-256 of its bytes, in lower-case hex. */
export interface SnapshotHasher {
  (data: Uint8Array): string;
  /**
   * Hashes the parts as one, over many turns of the event loop, and copies them to `into`. Without
   * it, large data is hashed at once too.
   */
  readonly hashIncrementally?: (
    parts: readonly Uint8Array[],
    into: Uint8Array | null,
    done: (digest: string) => void,
  ) => void;
}
