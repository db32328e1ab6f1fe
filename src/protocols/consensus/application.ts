/** What the embedder replicates. Deterministic: no clock, no chance, nothing of this host. */
export interface Application {
  /** Never throws; what is wrong with a command is an answer. */
  execute(command: Uint8Array, index: number): Uint8Array;
  /** The same bytes for the same state on every replica. */
  encode(): Uint8Array;
  restore(bytes: Uint8Array): void;
}

/** What a group replicates where its hosts do not trust each other: every command has an author who signed it. */
export interface AuthoredApplication {
  /** Never throws; what is wrong with a command is an answer. `author` is a node id. */
  execute(command: Uint8Array, author: string): Uint8Array;
  /** The same bytes for the same state on every member. */
  encode(): Uint8Array;
  restore(bytes: Uint8Array): void;
}
