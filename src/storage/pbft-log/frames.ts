/**
 * The framing of the PBFT log. Each write begins only after the previous one is durable, so a crash
 * can tear only the last write. Damage that is followed by a complete write means that this replica
 * has lost votes that it already sent.
 *
 *   write    "DWCPPBWR" | offset u64 | record...
 *   record   length u32 | crc32c u32 | bytes
 */
import { ByteReader } from '../raft-log/byte-reader.ts';
import { ByteWriter } from '../raft-log/byte-writer.ts';
import { crc32c } from '../raft-log/crc32c.ts';
import { SECTOR_BYTES } from '../raft-log/formats/batch-format.ts';

const WRITE_HEADER_MAGIC = new TextEncoder().encode('DWCPPBWR');
const WRITE_HEADER_BYTES = WRITE_HEADER_MAGIC.length + 8;
const RECORD_HEADER_BYTES = 8;

export function encodeWrite(offset: number, records: readonly Uint8Array[]): Uint8Array {
  const writer = new ByteWriter();
  writer.raw(WRITE_HEADER_MAGIC);
  writer.u64(offset);
  for (const record of records) {
    writer.u32(record.length);
    writer.u32(crc32c(record, 0, record.length));
    writer.raw(record);
  }
  return writer.written.slice();
}

export interface DecodedWrites {
  readonly records: readonly Uint8Array[];
  /** The byte offset at which the last whole record ends. */
  readonly endOffset: number;
  /**
   * True if the bytes after `endOffset` are corrupt, and not just a last write cut short by a crash.
   */
  readonly isDamaged: boolean;
}

export function decodeWrites(bytes: Uint8Array): DecodedWrites {
  const records: Uint8Array[] = [];
  let at = 0;
  let isFirstWrite = true;
  while (at < bytes.length) {
    if (isWriteHeaderAt(bytes, at)) {
      isFirstWrite = at === 0;
      at += WRITE_HEADER_BYTES;
      continue;
    }
    const end = endOfRecord(bytes, at);
    // Stop at a record of length 0. No real record is empty, but a run of zero bytes would parse as
    // one, with a valid checksum.
    if (end === at + RECORD_HEADER_BYTES) break;
    if (end === null || storedCrcAt(bytes, at) !== crc32c(bytes, at + RECORD_HEADER_BYTES, end))
      break;
    records.push(bytes.slice(at + RECORD_HEADER_BYTES, end));
    at = end;
  }
  const isDamaged = at < bytes.length && !isTornLastWrite(bytes, at, isFirstWrite);
  return { records, endOffset: at, isDamaged };
}

function isWriteHeaderAt(bytes: Uint8Array, at: number): boolean {
  if (!WRITE_HEADER_MAGIC.every((byte, index) => bytes[at + index] === byte)) return false;
  return new ByteReader(bytes, at + WRITE_HEADER_MAGIC.length).u64() === at;
}

/** The offset at which the record ends, or null if the data ends first. */
function endOfRecord(bytes: Uint8Array, at: number): number | null {
  const end = at + RECORD_HEADER_BYTES + new ByteReader(bytes, at).u32();
  return bytes.length - at < RECORD_HEADER_BYTES || end > bytes.length ? null : end;
}

function storedCrcAt(bytes: Uint8Array, at: number): number {
  return new ByteReader(bytes, at + 4).u32();
}

/** Whether this is a torn last write: no write follows, and part of the record was never written. */
function isTornLastWrite(bytes: Uint8Array, at: number, isFirstWrite: boolean): boolean {
  for (let next = at + 1; next < bytes.length; next += 1) {
    if (bytes[next] === WRITE_HEADER_MAGIC[0] && isWriteHeaderAt(bytes, next)) return false;
  }
  const end = endOfRecord(bytes, at);
  if (end === null || bytes[end - 1] === 0) return true;
  // A file's first write is durable before the file gets its name, so its records have no holes.
  // Only the header of the second write, which would begin at `at`, can be missing then.
  return hasBlankSector(bytes, at, isFirstWrite ? at + 1 : end);
}

/**
 * Whether a sector in the range is all zeros, and so was probably never written. A disk writes the
 * sectors of one write in any order, so a power loss can leave such holes.
 */
function hasBlankSector(bytes: Uint8Array, from: number, to: number): boolean {
  for (let at = from; at < to; ) {
    const sectorEnd = (Math.floor(at / SECTOR_BYTES) + 1) * SECTOR_BYTES;
    if (bytes.subarray(at, sectorEnd).every((byte) => byte === 0)) return true;
    at = sectorEnd;
  }
  return false;
}
