/**
 * Reads a segment's batches and judges damage. In older segments all damage is corruption. Damage
 * in the newest segment is corruption if the damaged bytes were certainly synced:
 *
 * - The file is shorter than a good header says, and that length was synced first.
 * - A good batch follows, which was written after the damaged batch's sync.
 * - The damaged batch has a good header, and any data follows the batch.
 *
 * Other damage in the last batch is ambiguous: a torn write, or synced bytes that flipped.
 */
import type { LogPosition } from '../../protocols/raft/log.ts';
import {
  BATCH_HEADER_BYTES,
  type Batch,
  batchEnd,
  readBatchHeader,
  readBatchRecords,
  SECTOR_BYTES,
} from './formats/batch-format.ts';
import { ENTRY_RECORD_BYTES_MIN } from './formats/record-format.ts';
import { corruptLogError } from './log-error.ts';

export interface ScannedSegment {
  readonly batches: readonly Batch[];
  /** The offset of the next batch, or of the start of the damage. */
  readonly end: number;
  /** The synced length of the file. Zeros beyond this length may be lost. */
  readonly fileBytes: number;
  readonly damage: TailDamage | null;
}

/**
 * What is known about the entries lost in a damaged last batch. If its header is intact, `last` is
 * the last entry that it held. Otherwise `lostEntriesMax` bounds how many it could have held.
 */
export type TailDamage =
  | { readonly at: number; readonly last: LogPosition }
  | { readonly at: number; readonly lostEntriesMax: number };

export interface ScanOptions {
  readonly file: string;
  readonly sequence: number;
  /** The first batch's offset and sequence number. */
  readonly firstBatchOffset: number;
  readonly nextBatchSequence: number;
  /** A length that the file is known to have been synced at. A shorter file is corrupt. */
  readonly fileBytes: number;
  /**
   * This segment file's synced length, as recorded in the next segment; null for the newest one.
   */
  readonly syncedEndOffset: number | null;
}

/** Throws `ERR_DWCP_CORRUPT` where synced bytes are damaged. */
export function scanSegment(bytes: Uint8Array, options: ScanOptions): ScannedSegment {
  const { file, sequence, syncedEndOffset } = options;
  const batches: Batch[] = [];
  let { fileBytes } = options;
  let at = options.firstBatchOffset;
  for (;;) {
    if (bytes.length < fileBytes) {
      throw corruptLogError(
        file,
        bytes.length,
        `the file is truncated here, but ${fileBytes} bytes were synced`,
      );
    }
    if (at === syncedEndOffset) return { batches, end: at, fileBytes, damage: null };
    const header = readBatchHeader(bytes, sequence, at);
    const isExpectedSequence = header?.sequence === options.nextBatchSequence + batches.length;
    if (header === null || !isExpectedSequence || header.syncedEnd !== at) {
      if (syncedEndOffset !== null) throw corruptLogError(file, at, 'a synced batch is damaged');
      const damage = findTailDamage(bytes, at, options, batches.length);
      return { batches, end: at, fileBytes, damage };
    }
    fileBytes = Math.max(fileBytes, header.fileBytes);
    const end = batchEnd(at, header);
    const read = readBatchRecords(bytes, sequence, at, header);
    if ('damagedAt' in read) {
      const isLast = syncedEndOffset === null && lastNonZeroOffset(bytes, end) < 0;
      if (!isLast) throw corruptLogError(file, read.damagedAt, 'a synced record is damaged');
      if (bytes.length < fileBytes) continue;
      return { batches, end: at, fileBytes, damage: { at: read.damagedAt, last: header.last } };
    }
    batches.push({ header, records: read.records, end });
    at = end;
  }
}

/**
 * Examines the rest of the newest segment when no valid batch header is at `at`. Returns null if
 * only zeros follow, which is the log's normal end. Throws if an intact later batch follows.
 */
function findTailDamage(
  bytes: Uint8Array,
  at: number,
  { file, sequence, nextBatchSequence }: ScanOptions,
  intactBatchCount: number,
): TailDamage | null {
  const lastDataOffset = lastNonZeroOffset(bytes, at);
  if (lastDataOffset < 0) return null;
  for (
    let probeOffset = at + SECTOR_BYTES;
    probeOffset <= lastDataOffset;
    probeOffset += SECTOR_BYTES
  ) {
    const laterHeader = readBatchHeader(bytes, sequence, probeOffset);
    if (
      laterHeader !== null &&
      laterHeader.sequence > nextBatchSequence + intactBatchCount &&
      laterHeader.syncedEnd === probeOffset
    ) {
      throw corruptLogError(
        file,
        at,
        `a synced batch is damaged; an intact batch follows at ${probeOffset}`,
      );
    }
  }
  const bodyBytes = Math.max(0, lastDataOffset + 1 - at - BATCH_HEADER_BYTES);
  return { at, lostEntriesMax: Math.ceil(bodyBytes / ENTRY_RECORD_BYTES_MIN) };
}

/** The offset of the last non-zero byte at or after `from`, or -1. */
function lastNonZeroOffset(bytes: Uint8Array, from: number): number {
  for (let at = bytes.length - 1; at >= from; at -= 1) if (bytes[at] !== 0) return at;
  return -1;
}
