import type { Completion } from '../util/errors.ts';

/**
 * Small durable records of one host, such as "this VM is frozen for migration 7". A completed `put`
 * or `remove` survives a crash and a power loss. Keys are `kind/id`; any VM name is a valid id.
 */
export interface Storage {
  put(key: string, value: Uint8Array, done: Completion<void>): void;
  remove(key: string, done: Completion<void>): void;
  /**
   * Makes a later `put` of this very value faster, and changes no record. A null value drops the
   * prewrite, and so does a `put` of any value.
   */
  prewrite?(key: string, value: Uint8Array | null): void;
  /** All records whose key starts with `prefix`, in key order. */
  list(prefix: string, done: Completion<readonly StoredRecord[]>): void;
}

export interface StoredRecord {
  readonly key: string;
  readonly value: Uint8Array;
}

/**
 * The drivers' records: small text files that describe processes and images to later agents. They
 * are synchronous, because some are written while a VM is paused. Errors carry an errno as `code`.
 */
export interface RecordFiles {
  read(path: string): string;
  list(directory: string): readonly string[];
  /**
   * Atomic. Only a `durable` record is certain to survive a power loss, which the record of a
   * process need not.
   */
  write(path: string, text: string, durability?: 'durable'): void;
  makeDirectory(path: string, durability?: 'durable'): void;
  rename(from: string, to: string): void;
  /** Succeeds if there is no such file. */
  remove(path: string, durability?: 'durable'): void;
  /** Makes the content of files, or the names in directories, durable. It does not block. */
  sync(paths: readonly string[], done: Completion<void>): void;
}
