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
  /** RDMA cards may read the region in place. `sendPages` pins the region, so write protection must come later. */
  readonly isDirect?: boolean;
  readonly profile?: TransferProfile;
  /** Must be the receiver's. Without a key, no page goes as a delta or as a copy of another page. */
  readonly digestKey?: DigestKey;
}

export interface PageSender {
  /**
   * Queues the set's pages as they are read from now on; the set may be reused when this returns.
   * Answered by one `batchAcked` once every one of them was verified and landed by the peer.
   */
  send(pages: PageSet): void;
  /** The chunk up to which every queued page is on its way, for {@link PageReceiver.hasLanded}. Null while pages wait. */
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
  /** The peer's RDMA cards may write into the region, which is pinned. No page may be read before `revoke`. */
  readonly isDirect?: boolean;
  /** Must be the sender's. */
  readonly digestKey?: DigestKey;
}

export interface PageReceiver {
  /** `PAGE_DIGEST_BYTES` per page as landed; all ones for a page that never landed. */
  digests(firstPage: number, pageCount: number): Uint8Array;
  /** Adds the pages that landed since the last call. A page that is still landing appears in a later call. */
  takeLanded(into: PageSet): void;
  /** Whether every chunk up to `sequence` has landed, and every refused page has come again. Absent in models. */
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
  /** Pages whose base or content was missing here: each came again, whole. */
  readonly refusedPages: number;
}

export type ReceiveEvent = { readonly type: 'failed'; readonly error: DwcpError };

/**
 * The path of a unix socket, or the descriptor of a connection that stands. A descriptor is duplicated, and each transfer
 * carries one direction of its connection: nothing is written back.
 */
export type LocalEnd = string | number;

export interface ByteSendOptions extends TransferName {
  /** A path accepts exactly one connection. */
  readonly listenPath: LocalEnd;
  readonly windowBytes: number;
}

export interface ByteSender {
  /** Bytes for the local connection, from the peer's side of the conversation (small). */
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
  /** A path is connected to. Bytes are written in order. */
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
