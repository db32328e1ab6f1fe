import type { Completion } from '../util/errors.ts';

/**
 * The files of one data directory, as storage formats see them. Data survives a power loss once
 * `fdatasync` has completed, and a name once `syncDir` has. Anything else may be lost.
 *
 * Names are `file` or `folder/file` and consist of `[A-Za-z0-9._~-]`. A file in a folder may use
 * any character except "/" and control characters. Operations complete in call order, never inside
 * the call. An error is `ERR_DWCP_STORAGE` with its errno.
 */
export interface Disk {
  /** Yields fewer bytes at the end of the file, and no bytes for a missing file. */
  readAt(name: string, offset: number, length: number, done: Completion<Uint8Array>): void;
  /**
   * Writes `bytes`, creating the file if needed and filling any gap before `offset` with zeros. The
   * caller must not change `bytes` until `done` is called.
   */
  writeAt(name: string, offset: number, bytes: Uint8Array, done: Completion<void>): void;
  truncate(name: string, length: number, done: Completion<void>): void;
  /**
   * Flushes a file to disk. After a failure its content is unknown, and retrying does not help,
   * because the kernel has already marked the unwritten pages as clean.
   */
  fdatasync(name: string, done: Completion<void>): void;
  /** Replaces `to`, atomically. */
  rename(from: string, to: string, done: Completion<void>): void;
  /** Removing a missing file succeeds. */
  remove(name: string, done: Completion<void>): void;
  /** Makes every earlier creation, rename and removal durable. */
  syncDir(done: Completion<void>): void;
  /** The files whose names start with `prefix`, sorted by name. */
  list(prefix: string, done: Completion<readonly DiskFile[]>): void;
}

/** A file in a listing. */
export interface DiskFile {
  readonly name: string;
  readonly size: number;
}
