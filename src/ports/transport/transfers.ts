/**
 * The two kinds of data transfer to a peer: pages of a memory region, or bytes of a local socket.
 */
import type { DwcpError } from '../../util/errors.ts';
import type { DigestKey, DigestTable, PageSet, Region } from '../memory.ts';
import type { TransferProfile } from '../transfer-profile.ts';

/**
 * Identifies a transfer. Each of its chunks is named by these fields and a sequence number.
 * `transferId` is a safe integer, unique per pair of hosts.
 */
export interface TransferIdentity {
  readonly transferId: number;
  readonly epoch: number;
}

export interface PageSendOptions extends TransferIdentity {
  readonly region: Region;
  /**
   * Allows pages to be sent straight from the region, without a copy. RDMA pins the pages in
   * flight, which some kernels count as a write through the region's own mapping.
   */
  readonly isZeroCopy?: boolean;
  readonly profile?: TransferProfile;
  /**
   * The key for page digests, which must equal the receiver's. Without a key, no page is sent as a
   * delta or as a reference to an identical page.
   */
  readonly digestKey?: DigestKey;
  /** The most pages that can be sent as deltas. Each takes 132 bytes. Default and at most 2^24. */
  readonly hashedPagesMax?: number;
}

export interface PageSender {
  /**
   * Queues the pages of the set; their contents are read when they are sent. The set may be reused
   * when this returns. One `batchAcked` event follows once the peer has verified and written all of
   * them.
   */
  send(pages: PageSet): void;
  /**
   * Says that the peer's copy of these pages differs, so that no later batch leaves them out as
   * unchanged. Call it while no batch is unacknowledged. Absent if no page is ever left out.
   */
  forgetSent?(firstPage: number, pageCount: number): void;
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

/** The first round's references to disks and to other VMs. Absent means 0. */
export interface ReferenceCounters {
  /** The bytes that the sender read to index the disks. */
  readonly indexedBytes?: number;
  /** The memory that the receiver reads from the disks. Refused pages do not count. */
  readonly referencedBytes?: number;
  /** The memory that the receiver copies from other VMs. Refused pages do not count. */
  readonly sharedBytes?: number;
}

export interface PageSendCounters extends PageClasses, ReferenceCounters {
  /** The bytes of all non-zero pages before encoding. */
  readonly rawBytes: number;
  readonly wireBytes: number;
  /** Page bytes the receiver acknowledged, zero pages included. */
  readonly ackedBytes: number;
  readonly pendingPages: number;
}

export type SendEvent =
  | { readonly type: 'batchAcked'; readonly counters: PageSendCounters }
  | { readonly type: 'failed'; readonly error: DwcpError };

export interface PageReceiveOptions extends TransferIdentity {
  readonly region: Region;
  /**
   * Allows pages to be written straight into the region, and checked there. No page may be read
   * until `PageReceiver.revoke` has ended that access.
   */
  readonly isZeroCopy?: boolean;
  /** The region holds only zeros, so a zero page need not be written, which would allocate it. */
  readonly isEmpty?: boolean;
  /** The NUMA nodes on which new pages should lie. By default, the kernel chooses by the agent's threads. */
  readonly numaNodes?: readonly number[] | undefined;
  /** The key for page digests, which must equal the sender's. */
  readonly digestKey?: DigestKey;
}

export interface PageReceiver {
  /**
   * The digest of each page, as it was written to the region. The table is not a copy, and stays
   * valid after `close`. With `isFinal`, pages that arrive later do not change it. Throws if the
   * transfer is closed.
   */
  digestTable(options?: { readonly isFinal?: boolean }): DigestTable;
  /**
   * Adds to `into` the pages that were written to the region since the last call. A page that is
   * still being written appears in a later call.
   */
  takeWrittenChunks(into: PageSet): void;
  /**
   * Whether every chunk up to `sequence` has been written to the region, including pages that this
   * side could not decode and asked for again. Simulated links omit this method.
   */
  isWritten?(sequence: number): boolean;
  /**
   * Ends the peer's RDMA write access to the region. Call it before running the guest or tracking
   * its writes. Returns false if a device refused to deregister the memory.
   */
  revoke(): boolean;
  counters(): PageReceiveCounters;
  close(): void;
}

export interface PageReceiveCounters {
  readonly writtenPages: number;
  readonly stalePages: number;
  readonly writtenBytes: number;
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
export type LocalEndpoint = string | number;

export interface ByteSendOptions extends TransferIdentity {
  /** If this is a path, the sender listens on it and accepts exactly one connection. */
  readonly listenPath: LocalEndpoint;
  /** Counts the bytes before compression. */
  readonly windowBytes: number;
  /** Keeps the link from compressing the bytes, which it otherwise does while it encodes pages. */
  readonly isAlreadyEncoded?: boolean;
}

export interface ByteSender {
  /** Writes a small reply from the remote program to the local connection that is being read. */
  writeReturn(bytes: Uint8Array): void;
  counters(): ByteCounters;
  close(): void;
}

export type ByteSendEvent =
  | { readonly type: 'connected' }
  /** The local side ended its stream and the receiver wrote every byte of it. */
  | { readonly type: 'drained' }
  | { readonly type: 'failed'; readonly error: DwcpError };

export interface ByteReceiveOptions extends TransferIdentity {
  /** If this is a path, the receiver connects to it. Bytes are written in order. */
  readonly connectPath: LocalEndpoint;
  readonly windowBytes: number;
}

export interface ByteReceiver {
  counters(): ByteCounters;
  close(): void;
}

export type ByteReceiveEvent =
  | { readonly type: 'connected' }
  /** A reply that the local program wrote to its socket, at most 64 KiB per event. */
  | { readonly type: 'return'; readonly bytes: Uint8Array }
  | { readonly type: 'closed' }
  | { readonly type: 'failed'; readonly error: DwcpError };

export interface ByteCounters {
  /** The bytes that the sender read from its local socket, or that the receiver wrote. */
  readonly localBytes: number;
  /** How many of those the sender compressed. Default 0. */
  readonly compressedBytes?: number;
  readonly ackedBytes: number;
  readonly wireBytes: number;
}
