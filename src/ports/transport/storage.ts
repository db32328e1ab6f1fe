/**
 * References to disks that both hosts can read: a memory page that equals a block of such a disk is
 * read by the receiver instead of being sent. No call here waits for the storage, or fails with it.
 */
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
}

export interface SharedStorageOffer {
  readonly secrets: BlockHashKeyByFile;
  /** Names the offered files that may be opened. A page of any other file is asked for in full. */
  allow(files: readonly string[]): void;
  close(): void;
}
