/** The work on disk blocks: NBD, qcow2, surveys and transfers. Native threads do it in production. */
import type { Completion, DwcpError } from '../../util/errors.ts';
import type { DigestKey } from '../memory.ts';
import type { BulkLink, PageSendCounters, PageSendOptions } from '../transport.ts';
import type { ImageStore, Target } from './disk-images.ts';
import type { CopiedDisk, OutgoingDisk } from './disk-terms.ts';

/** A transfer on a link. The blocks of a disk go one way under this name, and its survey the other way. */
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
  /** The target must be claimed. An image that holds `zeros` is created, over its base if that can be opened. */
  openWriter(target: Target, digestKey: DigestKey, done: Completion<DiskWriter>): void;
  /** The cue tells the destination that the source can receive surveys. A transfer fails if nobody receives it yet. */
  sendCue(lane: Lane, done: Completion<void>): Closable;
  awaitCue(lane: Lane, done: Completion<void>): Closable;
}

/** What the kernel tells of one QEMU process's disks. */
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
  /** Sends nothing, and only learns the contents by which pages of memory can be named. */
  | { readonly kind: 'index' };

/** The source's end of one disk. One request at a time. */
export interface DiskReader extends Closable {
  /** The total over all reads. */
  readonly sentPages: number;
  /** The bytes that the current read has looked at. 0 between reads. */
  readonly seenBytes: number;
  /** Completes when the destination's survey is whole. Only for an offer with `isSurveyed`. */
  awaitSurvey(done: Completion<void>): void;
  /** Completes when the last wanted block is queued. Fails instead of sending a block to an offered `medium`. */
  read(exportName: string, wanted: WantedBlocks, done: Completion<void>): void;
  /** Completes when the destination has written every queued block. */
  awaitLanded(done: Completion<void>): void;
  /** The survey counts among the bytes on the wire. */
  counters(): PageSendCounters;
  /** From now on, pages of memory that lie on this disk are sent by name. */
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
  /** Writes the lane's blocks to the image from now on. */
  receive(lane: Lane, onFailure: (error: DwcpError) => void): void;
  /** Reads the whole image for its digests, and sends its survey. Without hashes, only the survey's end is sent. */
  survey(hasHashes: boolean, done: Completion<void>): void;
  /** Does nothing unless blocks arrived since the last flush. */
  flush(done: Completion<void>): void;
  /** Afterwards dwcp cannot write the image. Succeeds only if every acknowledged block is durable. Idempotent. */
  close(done: Completion<void>): void;
  /** Digests of the image at `close`, before any write of the guest. Reading the last page frees all digests. */
  digests(firstPage: number, pageCount: number, done: Completion<Uint8Array>): void;
}
