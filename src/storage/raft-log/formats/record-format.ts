/**
 * One record of a batch: `crc32c, length, kind, content`. The CRC covers the other fields and is
 * seeded with the record's position, so that a misplaced record fails its check.
 */

import type { Configuration, Entry, ReplicaId, Snapshot } from '../../../protocols/raft/data.ts';
import type { LogPosition } from '../../../protocols/raft/log.ts';
import { ByteReader } from '../byte-reader.ts';
import type { ByteWriter } from '../byte-writer.ts';
import { crc32c } from '../crc32c.ts';

export const RECORD_HEADER_BYTES = 8;
/** The size of the smallest log entry record: the header, a kind byte, an index and a term. */
export const ENTRY_RECORD_BYTES_MIN: number = RECORD_HEADER_BYTES + 17;
const DIGEST_BYTES_MAX = 256;

export type LogRecord =
  | { readonly type: 'entry'; readonly entry: Entry }
  /** `replacesLog`: the snapshot came from the leader and replaces all earlier entries. */
  | { readonly type: 'snapshot'; readonly snapshot: Snapshot; readonly replacesLog: boolean }
  | { readonly type: 'compact'; readonly through: LogPosition };

const KIND_NOOP = 1;
const KIND_COMMAND = 2;
const KIND_CONFIGURATION = 3;
const KIND_OWN_SNAPSHOT = 4;
const KIND_INSTALLED_SNAPSHOT = 5;
const KIND_COMPACT = 6;

export function writeRecord(to: ByteWriter, record: LogRecord, seed: number): void {
  const from = to.length;
  to.u32(0);
  to.u32(0);
  writeRecordBody(to, record);
  to.overwriteU32At(from + 4, to.length - from - RECORD_HEADER_BYTES);
  to.overwriteU32At(from, crc32c(to.written, from + 4, to.length, seed));
}

/** The record at `at` and its end; null if the record is damaged. */
export function readRecord(
  bytes: Uint8Array,
  at: number,
  end: number,
  seed: number,
): { readonly record: LogRecord; readonly end: number } | null {
  const header = new ByteReader(bytes, at, end);
  const crc = header.u32();
  const length = header.u32();
  if (header.failed || length > header.left) return null;
  const recordEnd = at + RECORD_HEADER_BYTES + length;
  if (crc32c(bytes, at + 4, recordEnd, seed) !== crc) return null;
  const content = new ByteReader(bytes, at + RECORD_HEADER_BYTES, recordEnd);
  const record = readRecordBody(content);
  return record !== null && content.isDone ? { record, end: recordEnd } : null;
}

function writeRecordBody(to: ByteWriter, record: LogRecord): void {
  switch (record.type) {
    case 'entry':
      return writeEntry(to, record.entry);
    case 'snapshot':
      to.u8(record.replacesLog ? KIND_INSTALLED_SNAPSHOT : KIND_OWN_SNAPSHOT);
      return writeSnapshot(to, record.snapshot);
    case 'compact':
      to.u8(KIND_COMPACT);
      return writePosition(to, record.through);
  }
}

function readRecordBody(from: ByteReader): LogRecord | null {
  const kind = from.u8();
  switch (kind) {
    case KIND_NOOP:
    case KIND_COMMAND:
    case KIND_CONFIGURATION: {
      const entry = readEntry(from, kind);
      return entry === null ? null : { type: 'entry', entry };
    }
    case KIND_OWN_SNAPSHOT:
    case KIND_INSTALLED_SNAPSHOT:
      return {
        type: 'snapshot',
        snapshot: readSnapshot(from),
        replacesLog: kind === KIND_INSTALLED_SNAPSHOT,
      };
    case KIND_COMPACT:
      return { type: 'compact', through: readPosition(from) };
    default:
      return null;
  }
}

function writeEntry(to: ByteWriter, entry: Entry): void {
  switch (entry.kind) {
    case 'noop':
      to.u8(KIND_NOOP);
      return writePosition(to, entry);
    case 'command':
      to.u8(KIND_COMMAND);
      writePosition(to, entry);
      return to.raw(entry.data);
    case 'configuration':
      to.u8(KIND_CONFIGURATION);
      writePosition(to, entry);
      return writeConfiguration(to, entry.configuration);
  }
}

function readEntry(from: ByteReader, kind: number): Entry | null {
  const { index, term } = readPosition(from);
  if (index === 0) return null;
  if (kind === KIND_NOOP) return { kind: 'noop', index, term };
  if (kind === KIND_COMMAND) return { kind: 'command', index, term, data: from.raw(from.left) };
  return { kind: 'configuration', index, term, configuration: readConfiguration(from) };
}

export function writePosition(to: ByteWriter, { index, term }: LogPosition): void {
  to.u64(index);
  to.u64(term);
}

export function readPosition(from: ByteReader): LogPosition {
  return { index: from.u64(), term: from.u64() };
}

export function writeSnapshot(to: ByteWriter, snapshot: Snapshot): void {
  writePosition(to, snapshot);
  to.u64(snapshot.sizeBytes);
  to.text(snapshot.digest);
  writeConfiguration(to, snapshot.configuration);
}

export function readSnapshot(from: ByteReader): Snapshot {
  const { index, term } = readPosition(from);
  const sizeBytes = from.u64();
  const digest = from.text(DIGEST_BYTES_MAX);
  return { index, term, configuration: readConfiguration(from), sizeBytes, digest };
}

/** Writes a Raft membership configuration. Ids are sorted, so that it has exactly one encoding. */
function writeConfiguration(to: ByteWriter, configuration: Configuration): void {
  const { voters, votersOutgoing, learners, learnersNext, autoLeave } = configuration;
  for (const set of [voters, votersOutgoing, learners, learnersNext]) {
    to.u32(set.size);
    for (const id of [...set].sort((a, b) => a - b)) to.u64(id);
  }
  to.u8(autoLeave ? 1 : 0);
}

function readConfiguration(from: ByteReader): Configuration {
  const voters = readMembers(from);
  const votersOutgoing = readMembers(from);
  const learners = readMembers(from);
  const learnersNext = readMembers(from);
  const autoLeave = from.u8();
  if (autoLeave > 1) from.failed = true;
  return { voters, votersOutgoing, learners, learnersNext, autoLeave: autoLeave === 1 };
}

function readMembers(from: ByteReader): ReadonlySet<ReplicaId> {
  const count = from.u32();
  if (count * 8 > from.left) from.failed = true;
  const members = new Set<ReplicaId>();
  let previousId = 0;
  for (let at = 0; at < count && !from.failed; at += 1) {
    const id = from.u64();
    if (id <= previousId) from.failed = true;
    previousId = id;
    members.add(id);
  }
  return members;
}
