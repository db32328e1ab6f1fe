/**
 * A segment's header summarises all earlier segments, so that compaction may drop them. The header
 * is synced and renamed before the first batch, so a damaged header is corruption. A segment's
 * existence proves that the previous segment is synced to its end.
 */

import type { Snapshot } from '../../../protocols/raft/data.ts';
import type { LogPosition } from '../../../protocols/raft/log.ts';
import type { RaftLogIdentity } from '../../../protocols/raft/log-storage.ts';
import type { ByteReader } from '../byte-reader.ts';
import type { ByteWriter } from '../byte-writer.ts';
import { corruptLogError } from '../log-error.ts';
import { roundUpToSector } from './batch-format.ts';
import { MAGIC_SEGMENT, readFileHeader, writeFileHeader } from './file-header.ts';
import { readPosition, readSnapshot, writePosition, writeSnapshot } from './record-format.ts';

/** The state of the log at one position, without the entries. */
export interface LogSummary {
  readonly last: LogPosition;
  readonly commit: number;
  readonly snapshot: Snapshot;
  readonly compacted: LogPosition | null;
  /**
   * The furthest log position that may have been lost when the end of the log was found damaged.
   * Null once the log has grown past that position again.
   */
  readonly lastLostPosition: LogPosition | null;
}

export interface SegmentHeader extends LogSummary {
  readonly sequence: number;
  /** The synced length of the previous segment. Later bytes in that file are ignored. */
  readonly previousSegmentBytes: number;
  readonly nextBatchSequence: number;
  /** The file's length at its creation. */
  readonly fileBytes: number;
}

/** Encodes the header of a log segment file, padded to whole sectors. */
export function writeSegmentHeader(
  identity: RaftLogIdentity,
  header: SegmentHeader,
): Uint8Array<ArrayBuffer> {
  const bytes = writeFileHeader(MAGIC_SEGMENT, identity, (to) => {
    to.u64(header.sequence);
    to.u64(header.previousSegmentBytes);
    to.u64(header.nextBatchSequence);
    to.u64(header.fileBytes);
    writePosition(to, header.last);
    to.u64(header.commit);
    writeSnapshot(to, header.snapshot);
    writeOptionalPosition(to, header.compacted);
    writeOptionalPosition(to, header.lastLostPosition);
  });
  const padded = new Uint8Array(roundUpToSector(bytes.length));
  padded.set(bytes);
  return padded;
}

/**
 * Decodes a segment's header; `end` is the offset of the first batch. Throws a `DwcpError` if the
 * header is damaged, has another format, or belongs to another replica.
 */
export function readSegmentHeader(
  bytes: Uint8Array,
  identity: RaftLogIdentity,
  file: string,
): { readonly header: SegmentHeader; readonly end: number } {
  const { body, end } = readFileHeader(bytes, 0, MAGIC_SEGMENT, identity, file);
  const header: SegmentHeader = {
    sequence: body.u64(),
    previousSegmentBytes: body.u64(),
    nextBatchSequence: body.u64(),
    fileBytes: body.u64(),
    last: readPosition(body),
    commit: body.u64(),
    snapshot: readSnapshot(body),
    compacted: readOptionalPosition(body),
    lastLostPosition: readOptionalPosition(body),
  };
  if (!body.isDone) throw corruptLogError(file, 0, 'its header is malformed');
  return { header, end: roundUpToSector(end) };
}

function writeOptionalPosition(to: ByteWriter, position: LogPosition | null): void {
  to.u8(position === null ? 0 : 1);
  if (position !== null) writePosition(to, position);
}

function readOptionalPosition(from: ByteReader): LogPosition | null {
  const kind = from.u8();
  if (kind > 1) from.failed = true;
  return kind === 1 ? readPosition(from) : null;
}
