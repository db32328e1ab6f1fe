/**
 * References to disks that both hosts can read: a memory page that equals a block of such a disk is
 * read by the receiver instead of being sent. No call here waits for the storage, or fails with it.
 */
import type { Completion } from '../../util/errors.ts';
import type { Region } from '../memory.ts';
import type { TransferIdentity } from './transfers.ts';

/** For each disk file, the key in hex with which both hosts hash its blocks. */
export type BlockHashKeyByFile = Readonly<Record<string, string>>;

export interface SharedStorage {
  /**
   * At the receiver: draws a key for each file. References to them wait for `allow`. A page that is
   * not read within `timeoutMs` is asked for in full.
   */
  offer(
    transfer: TransferIdentity,
    files: readonly string[],
    timeoutMs: number,
  ): SharedStorageOffer;
  /**
   * At the sender, before the first page: lets the first round refer to these files while it pays.
   * They are opened only then, and at most `indexBytesMax` are read. Returns an idempotent function
   * that ends this.
   */
  use(transfer: TransferIdentity, secrets: BlockHashKeyByFile, indexBytesMax: number): () => void;
  /**
   * For a transfer whose pages come from a queue: a sample of the memory shows which parts of the
   * files are worth reading. `open` is called only if the transfer uses any.
   */
  follow(transfer: TransferIdentity, open: (done: Completion<Region | null>) => void): void;
}

export interface SharedStorageOffer {
  readonly secrets: BlockHashKeyByFile;
  /** Names the offered files that may be opened. A page of any other file is asked for in full. */
  allow(files: readonly string[]): void;
  close(): void;
}
