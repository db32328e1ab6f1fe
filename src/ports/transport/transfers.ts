/** The transfers on a bulk link: pages of a region, or bytes of a local socket. */
import type { DwcpError } from '../../util/errors.ts';
import type { DigestKey, PageSet, Region } from '../memory.ts';
import type { TransferProfile } from '../transfer-profile.ts';

/** (transferId, epoch, sequence) names a chunk. `transferId` is a safe integer, unique per pair of hosts. */
export interface TransferName {
  readonly transferId: number;
  readonly epoch: number;
}

export interface PageSendOptions extends TransferName {
  readonly region: Region;
  /**
   * RDMA NICs may read the region without a copy. `sendPages` pins the region, so it must be
   * write-protected only afterwards.
   */
  readonly isZeroCopy?: boolean;
  readonly profile?: TransferProfile;
  /** Must be the receiver's. Without a key, no page goes as a delta or as a copy of another page. */
  readonly digestKey?: DigestKey;
}

export interface PageSender {
  /**
   * Queues the pages of the set; their contents are read when they are sent. The set may be reused
   * when this returns. One `batchAcked` event follows once the peer has verified and written all of
   * them.
   */
  send(pages: PageSet): void;
  /**
   * The sequence number of the chunk with the last queued page, for {@link PageReceiver.hasLanded}.
   * Null while some pages are not in a chunk yet.
   */
  lastSequence?(): number | null;
  counters(): PageSendCounters;
  close(): void;
}

/** Sent pages, counted by encoding. A page that is sent again counts again. */
export interface PageClasses {
  /** Zero pages, sent as an index only. */
  readonly zeroPages: number;
  /** Pages sent as the hash of content that the receiver has. */
  readonly duplicatePages: number;
  /** Pages sent as a difference from the last acknowledged version. */
  readonly deltaPages: number;
  /** Whole pages in a compressed chunk. */
  readonly compressedPages: number;
  /** Whole pages, uncompressed. */
  readonly rawPages: number;
}

export interface PageSendCounters extends PageClasses {
  /** The bytes of all non-zero pages before encoding. */
  readonly rawBytes: number;
  readonly wireBytes: number;
  /** Page bytes the receiver acknowledged, zero pages included. */
  readonly ackedBytes: number;
  readonly pendingPages: number;
  /** The memory used for the page versions that deltas refer to. */
  readonly baselineBytes: number;
}

export type SendEvent =
  | { readonly type: 'batchAcked'; readonly counters: PageSendCounters }
  | { readonly type: 'failed'; readonly error: DwcpError };

export interface PageReceiveOptions extends TransferName {
  readonly region: Region;
  /**
   * The peer's RDMA NICs may write into the region, which is pinned. No page may be read before
   * `revoke`.
   */
  readonly isZeroCopy?: boolean;
  /** Must be the sender's. */
  readonly digestKey?: DigestKey;
}

export interface PageReceiver {
  /** `PAGE_DIGEST_BYTES` per page as it was written; all ones for a page that never arrived. */
  digests(firstPage: number, pageCount: number): Uint8Array;
  /**
   * Adds the pages that were written since the last call. A page that is still being written
   * appears in a later call.
   */
  takeLanded(into: PageSet): void;
  /**
   * Whether every chunk up to `sequence` is written, and every refused page was received again.
   * Simulated links omit it.
   */
  hasLanded?(sequence: number): boolean;
  /**
   * Ends the RDMA writes of the peer. Must precede running the guest or tracking its writes. Returns false when a
   * device refused to drop its key.
   */
  revoke(): boolean;
  counters(): PageReceiveCounters;
  close(): void;
}

export interface PageReceiveCounters {
  readonly landedPages: number;
  readonly stalePages: number;
  readonly landedBytes: number;
  /**
   * Pages whose delta base or referenced content was missing on this host. Each was sent again in
   * full.
   */
  readonly refusedPages: number;
}

export type ReceiveEvent = { readonly type: 'failed'; readonly error: DwcpError };

/**
 * The path of a unix socket, or the descriptor of an open connection. A descriptor is duplicated,
 * and each transfer carries only one direction of its connection: nothing is written back.
 */
export type LocalEnd = string | number;

export interface ByteSendOptions extends TransferName {
  /** If this is a path, the sender listens on it and accepts exactly one connection. */
  readonly listenPath: LocalEnd;
  readonly windowBytes: number;
}

export interface ByteSender {
  /** Writes a small reply from the peer's side back to the local connection. */
  writeReturn(bytes: Uint8Array): void;
  counters(): ByteCounters;
  close(): void;
}

export type ByteSendEvent =
  | { readonly type: 'connected' }
  /** The local side ended its stream and the receiver wrote every byte of it. */
  | { readonly type: 'drained' }
  | { readonly type: 'failed'; readonly error: DwcpError };

export interface ByteReceiveOptions extends TransferName {
  /** If this is a path, the receiver connects to it. Bytes are written in order. */
  readonly connectPath: LocalEnd;
  readonly windowBytes: number;
}

export interface ByteReceiver {
  counters(): ByteCounters;
  close(): void;
}

export type ByteReceiveEvent =
  | { readonly type: 'connected' }
  /** Bytes that the local side wrote back, at most 64 KiB per event. */
  | { readonly type: 'return'; readonly bytes: Uint8Array }
  | { readonly type: 'closed' }
  | { readonly type: 'failed'; readonly error: DwcpError };

export interface ByteCounters {
  /** The bytes that the sender read from its local socket, or that the receiver wrote. */
  readonly localBytes: number;
  readonly ackedBytes: number;
  readonly wireBytes: number;
}
