/**
 * Disk block I/O: NBD, qcow2, transfers, and surveys (the destination's hashes of the blocks that
 * it already has). Native threads do it in production.
 */

import type { Completion, DwcpError } from '../../util/errors.ts';
import type { DigestKey, Digests } from '../memory.ts';
import type {
  BulkLink,
  PageSendCounters,
  PageSendOptions,
  TransferIdentity,
} from '../transport.ts';
import type { VolumeInspector } from '../volumes.ts';
import type { ImageStore, TargetImage } from './disk-images.ts';
import type { CopiedDisk, OutgoingDisk } from './disk-parameters.ts';

/**
 * Identifies one disk's transfer between two hosts. The disk's blocks travel to the destination
 * under this id, and the hashes of the blocks that the destination already has travel back.
 */
export interface DiskTransferOptions
  extends Pick<PageSendOptions, 'transferId' | 'epoch' | 'profile'> {
  readonly link: BulkLink;
  readonly digestKey: DigestKey;
  /** The transfer of the VM's memory, whose pages may refer to the disk's blocks. */
  readonly memoryTransfer: TransferIdentity;
}

export interface Closable {
  /** Closes the resource. Pending requests fail or are never answered. Idempotent. */
  close(): void;
}

/**
 * The I/O interface for copying disks between hosts. A call that opens a transfer throws if the
 * link to the peer is closed.
 */
export interface DiskHost extends ImageStore {
  readonly volumes: VolumeInspector;
  /** Opens a disk for sending. Its blocks are read from QEMU's NBD server at `socketPath`. */
  openReader(disk: OutgoingDisk, lane: DiskTransferOptions, socketPath: string): DiskReader;
  /**
   * Opens a disk image of the frozen source VM, to compute digests for comparison with the copy.
   */
  openSourceImage(disk: CopiedDisk, digestKey: DigestKey): SourceImage;
  /**
   * Opens the destination image for writing. The caller must have reserved it for this migration.
   * If `target.holds` is `zeros`, the image is created, on top of its base image if that can be
   * opened.
   */
  openWriter(target: TargetImage, digestKey: DigestKey, done: Completion<DiskWriter>): void;
  /**
   * Tells the destination that the source is ready to receive the hashes of its existing blocks.
   * The destination must wait for this, because a transfer fails if its receiver is not open yet.
   */
  sendReadySignal(lane: DiskTransferOptions, done: Completion<void>): Closable;
  awaitReadySignal(lane: DiskTransferOptions, done: Completion<void>): Closable;
}

/** What the kernel reports about the disks of one QEMU process. */
export interface ProcessDisks {
  /** The socket of dwcp's NBD server. QEMU removes it when the server stops. */
  readonly socketPath: string;
  /** Fails if the storage of an image hangs, so that QEMU is not made to wait for it. Absent in simulations. */
  requireImagesAnswer?(done: Completion<void>): void;
  hasNbdSocket(): boolean;
  openFiles(): readonly string[];
}

export type BlockSelection =
  /**
   * Sends the blocks that differ from the destination's hashes, or without hashes, all non-zero
   * blocks. It waits for the hashes, and may compare them with what a block held before they came.
   */
  | { readonly kind: 'different' }
  /** Sends the blocks that this dirty bitmap of QEMU's NBD export marks as written. */
  | { readonly kind: 'dirty'; readonly bitmap: string }
  /**
   * Sends nothing. It waits for the destination's hashes, and indexes the disk's first 64 GiB of
   * data, so that identical memory pages can be sent as references to disk blocks.
   */
  | { readonly kind: 'none' };

/** Reads one disk at the source and sends its blocks. Only one request may run at a time. */
export interface DiskReader extends Closable {
  /** The total number of disk pages that this reader has sent. */
  readonly sentPages: number;
  /** The bytes that the current read has scanned. 0 between reads. */
  readonly scannedBytes: number;
  /**
   * Reads the selected blocks and completes when the last is queued for sending. Fails if the
   * destination uses its own copy of a read-only medium, such as an ISO, and a block of that copy
   * differs.
   */
  read(exportName: string, wantedBlocks: BlockSelection, done: Completion<void>): void;
  /** Completes when the destination has written every queued block. */
  awaitWritten(done: Completion<void>): void;
  /** The transfer's counters. The wire bytes include the block hashes that the destination sent. */
  counters(): PageSendCounters;
  /**
   * From now on, memory pages that equal a block of this disk are sent as references to that block.
   */
  startDeduplication(): void;
  stopDeduplication(): void;
}

export interface SourceImage {
  /**
   * Reads the image itself, so that the digests reveal a block that was never sent. The answer ends
   * early after a bounded amount of data; holes do not count.
   */
  digests(firstPage: number, pageCount: number, done: Completion<Digests>): void;
  /** Closes the image. Never fails. */
  close(done: Completion<void>): void;
}

/** Writes the received blocks of one disk to its image at the destination. */
export interface DiskWriter {
  /** The backing chain that the image's own header names. */
  readonly backingFiles: readonly string[];
  /** The key, in hex, with which the image's existing blocks are hashed for the source. */
  readonly secret: string;
  /** Starts writing the blocks that arrive from the source to the image. */
  receive(lane: DiskTransferOptions, onFailure: (error: DwcpError) => void): void;
  /**
   * Reads the whole image to compute its digests, and sends the hashes of its blocks to the source,
   * which can then skip equal blocks. If `hasHashes` is false, only an end marker is sent.
   */
  sendBlockHashes(hasHashes: boolean, done: Completion<void>): void;
  /** Makes the received blocks durable. Does nothing if none arrived since the last flush. */
  flush(done: Completion<void>): void;
  /** Whether `close` would have to wait for a read that the storage does not answer. */
  wouldHangOnClose(): boolean;
  /**
   * Closes the image, after which dwcp cannot write to it. Succeeds only if every acknowledged
   * block is durable. Idempotent.
   */
  close(done: Completion<void>): void;
  /**
   * Returns digests of the image as it was at `close`, before the guest could write to it. The
   * stored digests are freed once those of the last page have been returned. The answer may end
   * early, as that of a `SourceImage`.
   */
  digests(firstPage: number, pageCount: number, done: Completion<Digests>): void;
}
