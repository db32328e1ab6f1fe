/** The embedder's replicated state machine. Deterministic: no clock, randomness or host state. */
export interface Application {
  /** Never throws; what is wrong with a command is an answer. */
  execute(command: Uint8Array, index: number): Uint8Array;
  /** The same bytes for the same state on every replica. */
  encode(): Uint8Array;
  restore(bytes: Uint8Array): void;
}

/** A replicated state machine for hosts that do not trust each other: every command is signed by its author. */
export interface AuthoredApplication {
  /** Never throws; what is wrong with a command is an answer. `author` is a node id. */
  execute(command: Uint8Array, author: string): Uint8Array;
  /** The same bytes for the same state on every member. */
  encode(): Uint8Array;
  restore(bytes: Uint8Array): void;
}

/** The name of a snapshot's bytes: lower-case hex of SHA-256. */
export type SnapshotDigest = (data: Uint8Array) => string;
