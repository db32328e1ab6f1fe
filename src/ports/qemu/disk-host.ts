/**
 * Disk block I/O: NBD, qcow2, transfers, and surveys (the destination's hashes of the blocks that
 * it already has). Native threads do it in production.
 */
import type { Completion, DwcpError } from '../../util/errors.ts';
import type { DigestKey } from '../memory.ts';
import type { BulkLink, PageSendCounters, PageSendOptions } from '../transport.ts';
import type { ImageStore, Target } from './disk-images.ts';
import type { CopiedDisk, OutgoingDisk } from './disk-terms.ts';

/**
 * Identifies a disk's transfer on a link. The blocks travel to the destination under this id, and
 * the survey travels back.
 */
export interface Lane extends Pick<PageSendOptions, 'transferId' | 'epoch' | 'profile'> {
  readonly link: BulkLink;
  readonly digestKey: DigestKey;
}

export interface Closable {
  /** Idempotent. Pending requests fail, or are never answered. */
  close(): void;
}

/** The calls that open a transfer throw when the link is closed. */
export interface DiskHost extends ImageStore {
  /** `socketPath` is where the NBD server of the disk's QEMU listens. */
  openReader(disk: OutgoingDisk, lane: Lane, socketPath: string): DiskReader;
  /** Opens the image of a frozen source for its digests. */
  openSourceImage(disk: CopiedDisk, digestKey: DigestKey): SourceImage;
  /**
   * The caller must have claimed the target. If the target `holds` `zeros`, the image is created,
   * on top of its base image if that can be opened.
   */
  openWriter(target: Target, digestKey: DigestKey, done: Completion<DiskWriter>): void;
  /**
   * Tells the destination that the source is ready to receive surveys. This is needed because a
   * transfer fails if its receiver is not open yet.
   */
  sendCue(lane: Lane, done: Completion<void>): Closable;
  awaitCue(lane: Lane, done: Completion<void>): Closable;
}

/** What the kernel reports about the disks of one QEMU process. */
export interface ProcessDisks {
  /** The socket of dwcp's NBD server. QEMU removes it when the server stops. */
  readonly socketPath: string;
  hasSocket(): boolean;
  openFiles(): readonly string[];
}

export type WantedBlocks =
  /** Sends the blocks that differ from the survey, or without a survey those that are not zero. */
  | { readonly kind: 'different' }
  /** Sends the blocks that a bitmap of the export marks. */
  | { readonly kind: 'dirty'; readonly bitmap: string }
  /**
   * Sends nothing, and only indexes the disk's contents, so that identical memory pages can be sent
   * as references to disk blocks.
   */
  | { readonly kind: 'index' };

/** The source's end of one disk. One request at a time. */
export interface DiskReader extends Closable {
  /** The total over all reads. */
  readonly sentPages: number;
  /** The bytes that the current read has scanned. 0 between reads. */
  readonly seenBytes: number;
  /**
   * Completes when the destination's survey has fully arrived. Only for an offer with `isSurveyed`.
   */
  awaitSurvey(done: Completion<void>): void;
  /**
   * Completes when the last wanted block is queued. Fails if a block would have to be written to a
   * read-only `medium` that the destination offered.
   */
  read(exportName: string, wanted: WantedBlocks, done: Completion<void>): void;
  /** Completes when the destination has written every queued block. */
  awaitLanded(done: Completion<void>): void;
  /** The wire byte count includes the survey. */
  counters(): PageSendCounters;
  /**
   * From now on, memory pages that equal a block of this disk are sent as references to that block.
   */
  startNaming(): void;
  stopNaming(): void;
}

export interface SourceImage {
  /** Reads the image itself, so that the digests reveal a block that was never sent. */
  digests(firstPage: number, pageCount: number, done: Completion<Uint8Array>): void;
  /** Never fails. */
  close(done: Completion<void>): void;
}

/** The destination's end of one disk. */
export interface DiskWriter {
  /** The backing chain that the image's own header names. */
  readonly backingFiles: readonly string[];
  /** The key of the survey's hashes, in hex. */
  readonly secret: string;
  /** Starts writing the blocks that arrive on `lane` to the image. */
  receive(lane: Lane, onFailure: (error: DwcpError) => void): void;
  /**
   * Reads the whole image to compute its digests, and sends the survey. If `hasHashes` is false,
   * only the survey's end marker is sent.
   */
  survey(hasHashes: boolean, done: Completion<void>): void;
  /** Does nothing unless blocks arrived since the last flush. */
  flush(done: Completion<void>): void;
  /** Afterwards dwcp cannot write the image. Succeeds only if every acknowledged block is durable. Idempotent. */
  close(done: Completion<void>): void;
  /** Digests of the image at `close`, before any write of the guest. Reading the last page frees all digests. */
  digests(firstPage: number, pageCount: number, done: Completion<Uint8Array>): void;
}
