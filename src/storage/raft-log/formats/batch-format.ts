/**
 * A batch is the unit that one sync makes durable: a 64-byte header, records, and zeros up to the
 * next sector. Each batch starts on a new sector, so appending never rewrites a synced byte.
 *
 * The header holds the offset up to which the file was synced before. Damage before that offset is
 * corruption, but a damaged last batch may have been torn by a power loss. The header also holds
 * the log's new end, so even a batch with damaged records shows which entries were lost.
 */
import type { LogPosition } from '../../../protocols/raft/log.ts';
import { ByteReader } from '../byte-reader.ts';
import { ByteWriter } from '../byte-writer.ts';
import { crc32c } from '../crc32c.ts';
import {
  type LogRecord,
  readPosition,
  readRecord,
  writePosition,
  writeRecord,
} from './record-format.ts';

export const SECTOR_BYTES = 512;
export const BATCH_HEADER_BYTES = 64;
const BATCH_MAGIC = 0x42574344;

export interface BatchHeader {
  /** The batch's sequence number, which continues across segments. */
  readonly sequence: number;
  /** The offset up to which the segment was synced before this batch. */
  readonly syncedEnd: number;
  readonly bodyBytes: number;
  readonly records: number;
  /** The end of the log after this batch. */
  readonly last: LogPosition;
  readonly commit: number;
  /**
   * The file's length once the batch is synced, including the preallocated zeros after the batch.
   */
  readonly fileBytes: number;
}

export interface Batch {
  readonly header: BatchHeader;
  readonly records: readonly LogRecord[];
  /** The offset of the next batch. */
  readonly end: number;
}

/**
 * The checksum seed for a file position, so that bytes written to the wrong position fail their
 * check.
 */
function crcSeedOf(segmentNumber: number, offset: number): number {
  return (Math.imul(segmentNumber, 0x9e3779b1) ^ offset) >>> 0;
}

export function roundUpToSector(offset: number): number {
  return Math.ceil(offset / SECTOR_BYTES) * SECTOR_BYTES;
}

/** Writes a batch into the empty `to`. The header is filled in last, when its values are known. */
export function writeBatch(
  to: ByteWriter,
  segmentNumber: number,
  offset: number,
  records: readonly LogRecord[],
  header: Pick<BatchHeader, 'sequence' | 'last' | 'commit'>,
  fileBytesForBatchEnd: (end: number) => number,
): Pick<Batch, 'end'> & { readonly fileBytes: number } {
  to.zeros(BATCH_HEADER_BYTES);
  for (const record of records)
    writeRecord(to, record, crcSeedOf(segmentNumber, offset + to.length));
  const bodyBytes = to.length - BATCH_HEADER_BYTES;
  to.zeros(roundUpToSector(to.length) - to.length);
  const end = offset + to.length;
  const fileBytes = fileBytesForBatchEnd(end);
  const head = new ByteWriter(BATCH_HEADER_BYTES);
  head.u32(BATCH_MAGIC);
  head.u32(0);
  head.u64(header.sequence);
  head.u64(offset);
  head.u32(bodyBytes);
  head.u32(records.length);
  writePosition(head, header.last);
  head.u64(header.commit);
  head.u64(fileBytes);
  head.overwriteU32At(
    4,
    crc32c(head.written, 8, BATCH_HEADER_BYTES, crcSeedOf(segmentNumber, offset)),
  );
  to.written.set(head.written);
  return { end, fileBytes };
}

export function readBatchHeader(
  bytes: Uint8Array,
  segmentNumber: number,
  offset: number,
): BatchHeader | null {
  const from = new ByteReader(bytes, offset, offset + BATCH_HEADER_BYTES);
  if (from.left < BATCH_HEADER_BYTES || from.u32() !== BATCH_MAGIC) return null;
  const crc = from.u32();
  const computedCrc = crc32c(
    bytes,
    offset + 8,
    offset + BATCH_HEADER_BYTES,
    crcSeedOf(segmentNumber, offset),
  );
  if (computedCrc !== crc) return null;
  const header: BatchHeader = {
    sequence: from.u64(),
    syncedEnd: from.u64(),
    bodyBytes: from.u32(),
    records: from.u32(),
    last: readPosition(from),
    commit: from.u64(),
    fileBytes: from.u64(),
  };
  return from.failed ? null : header;
}

/** The offset at which the batch ends according to its header. */
export function batchEnd(offset: number, { bodyBytes }: BatchHeader): number {
  return roundUpToSector(offset + BATCH_HEADER_BYTES + bodyBytes);
}

/** The records of a batch, or the offset of the first damaged record. */
export function readBatchRecords(
  bytes: Uint8Array,
  segmentNumber: number,
  offset: number,
  header: BatchHeader,
): { readonly records: readonly LogRecord[] } | { readonly damagedAt: number } {
  const end = offset + BATCH_HEADER_BYTES + header.bodyBytes;
  const records: LogRecord[] = [];
  let at = offset + BATCH_HEADER_BYTES;
  for (let count = 0; count < header.records; count += 1) {
    const read =
      end > bytes.length ? null : readRecord(bytes, at, end, crcSeedOf(segmentNumber, at));
    if (read === null) return { damagedAt: at };
    records.push(read.record);
    at = read.end;
  }
  return at === end ? { records } : { damagedAt: at };
}
