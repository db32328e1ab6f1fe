/**
 * Recovers a log from its files. All checks come before the first write, so a refused log is left
 * untouched. The unacknowledged leftovers of a crash are removed at the end.
 */

import type { Disk, DiskFile } from '../../ports/disk.ts';
import type { SnapshotHasher } from '../../protocols/consensus/application.ts';
import { hashParts } from '../../protocols/consensus/hashing.ts';
import type { Entry, Snapshot } from '../../protocols/raft/data.ts';
import { isAtOrBeyond, type LogPosition } from '../../protocols/raft/log.ts';
import type { RaftLogIdentity } from '../../protocols/raft/log-storage.ts';
import { outcomeOf, succeeded } from '../../util/errors.ts';
import { call, callEach, type Steps } from '../../util/steps.ts';
import {
  type LogSummary,
  readSegmentHeader,
  type SegmentHeader,
} from './formats/segment-header.ts';
import { readReceivedByteCount, readSnapshotHeader } from './formats/snapshot-format.ts';
import { corruptLogError } from './log-error.ts';
import {
  isSnapshotFile,
  PARTIAL_SNAPSHOT_FILE,
  RAFT_LOG_DIRECTORY,
  segmentFile,
  segmentNumberOf,
  snapshotFileName,
  TEMPORARY_SUFFIX,
  VOTE_FILE,
} from './names.ts';
import { LogReplayer } from './replay.ts';
import { scanSegment, type TailDamage } from './segment-scan.ts';
import type { SegmentWritePosition } from './segment-writer.ts';
import type { PartialSnapshotFile } from './snapshot-files.ts';
import { readVote, type StoredVote, VOTE_FILE_BYTES } from './vote-file.ts';

export interface RecoveredLog {
  readonly vote: StoredVote;
  readonly summary: LogSummary;
  readonly entries: readonly Entry[];
  /** The segments, oldest first, each with the highest index that it mentions. */
  readonly segments: readonly SegmentSpan[];
  readonly end: SegmentWritePosition;
  /** The newest segment's last batch, which may not be synced; null for an empty segment. */
  readonly lastBatch: { readonly offset: number; readonly bytes: Uint8Array } | null;
  /** The newest segment ends in damage, so writing continues in a new segment. */
  readonly isTailDamaged: boolean;
  readonly partialSnapshot: PartialSnapshotFile | null;
}

export interface SegmentSpan {
  readonly sequence: number;
  readonly lastIndex: number;
}

interface LoadedSegment {
  readonly file: string;
  readonly bytes: Uint8Array;
  readonly header: SegmentHeader;
  readonly firstBatchOffset: number;
}

/** How many bytes to read for a snapshot's header: enough for any cluster configuration. */
const SNAPSHOT_HEADER_BYTES_MAX = 256 * 1024;

/** Reads and checks the log's files. Returns null if there is no log yet. */
export function* recoverLog(
  disk: Disk,
  identity: RaftLogIdentity,
  digest: SnapshotHasher,
): Steps<RecoveredLog | null> {
  const files = yield* call<readonly DiskFile[]>((done) => disk.list(RAFT_LOG_DIRECTORY, done));
  const voteBytes = yield* readStart(disk, VOTE_FILE, VOTE_FILE_BYTES);
  const found = findSegmentsAndVote(files, voteBytes, identity);
  if (found === null) return null;
  const sizes = new Map(files.map(({ name, size }) => [name, size]));
  const segments: LoadedSegment[] = [];
  for (const sequence of found.segmentNumbers) {
    const file = segmentFile(sequence);
    const bytes = yield* readStart(disk, file, sizes.get(file) ?? 0);
    segments.push(parseSegment(file, bytes, sequence, identity));
  }
  const replayed = replaySegments(segments, found.vote);
  const { snapshot } = replayed.summary;
  yield* checkSnapshot(disk, identity, digest, snapshot);
  const partialSnapshot = yield* readPartialSnapshot(disk, identity, snapshot);
  const recovered = { ...replayed, partialSnapshot };
  yield* callEach(unreferencedFiles(files, recovered), (name, done) => disk.remove(name, done));
  return recovered;
}

function readStart(disk: Disk, file: string, lengthBytes: number): Steps<Uint8Array> {
  return call((done) => disk.readAt(file, 0, lengthBytes, done));
}

/**
 * Finds the stored vote and the segment files to read, or returns null if there is no log. A vote
 * file that names no segment yet counts as no log: a crash interrupted the log's creation.
 */
function findSegmentsAndVote(
  files: readonly DiskFile[],
  state: Uint8Array,
  identity: RaftLogIdentity,
): { readonly vote: StoredVote | null; readonly segmentNumbers: readonly number[] } | null {
  const allSegmentNumbers = files
    .flatMap(({ name }) => segmentNumberOf(name) ?? [])
    .sort((a, b) => a - b);
  const hasVoteFile = files.some(({ name }) => name === VOTE_FILE);
  const vote = hasVoteFile ? readVote(state, identity, VOTE_FILE) : null;
  if (allSegmentNumbers.length === 0) {
    if (!hasVoteFile || vote?.newestSegment === 0) return null;
    throw corruptLogError(
      RAFT_LOG_DIRECTORY,
      0,
      'the vote file exists, but all log segments are missing',
    );
  }
  const newest = vote?.newestSegment ?? 0;
  if (!allSegmentNumbers.some((sequence) => sequence >= newest)) {
    throw corruptLogError(segmentFile(newest), 0, 'the newest log segment is missing');
  }
  // A crash may undo the removal of some compacted segments. Use only the segments after the last
  // gap.
  let first = allSegmentNumbers.length - 1;
  while (first > 0 && allSegmentNumbers[first - 1] === (allSegmentNumbers[first] ?? 0) - 1)
    first -= 1;
  return { vote, segmentNumbers: allSegmentNumbers.slice(first) };
}

function parseSegment(
  file: string,
  bytes: Uint8Array,
  sequence: number,
  identity: RaftLogIdentity,
): LoadedSegment {
  const { header, end } = readSegmentHeader(bytes, identity, file);
  if (header.sequence !== sequence) {
    throw corruptLogError(
      file,
      0,
      `the file holds segment ${header.sequence}, which does not match its name`,
    );
  }
  return { file, bytes, header, firstBatchOffset: end };
}

function replaySegments(
  segments: readonly LoadedSegment[],
  stored: StoredVote | null,
): Omit<RecoveredLog, 'partialSnapshot'> {
  const [oldest] = segments;
  const newest = segments.at(-1);
  if (oldest === undefined || newest === undefined)
    throw corruptLogError(RAFT_LOG_DIRECTORY, 0, 'no segment');
  const log = new LogReplayer(oldest.header);
  const spans: SegmentSpan[] = [];
  let end: SegmentWritePosition | null = null;
  let damage: TailDamage | null = null;
  let lastBatch: RecoveredLog['lastBatch'] = null;
  for (const [at, { file, bytes, header, firstBatchOffset }] of segments.entries()) {
    if (end !== null && end.nextBatchSequence !== header.nextBatchSequence) {
      throw corruptLogError(file, 0, 'it does not follow the segment before it');
    }
    const { sequence, nextBatchSequence } = header;
    const syncedEndOffset = segments[at + 1]?.header.previousSegmentBytes ?? null;
    const { fileBytes } = header;
    const scan = scanSegment(bytes, {
      file,
      sequence,
      firstBatchOffset,
      nextBatchSequence,
      fileBytes,
      syncedEndOffset,
    });
    let lastIndex = header.last.index;
    for (const batch of scan.batches) {
      log.take(batch, file);
      lastIndex = Math.max(lastIndex, batch.header.last.index, log.last.index);
    }
    spans.push({ sequence, lastIndex });
    end = {
      sequence,
      offset: scan.end,
      fileBytes: scan.fileBytes,
      nextBatchSequence: nextBatchSequence + scan.batches.length,
    };
    damage = scan.damage;
    const offset = scan.batches.at(-1)?.header.syncedEnd ?? null;
    lastBatch = offset === null ? null : { offset, bytes: bytes.subarray(offset, scan.end) };
  }
  if (end === null) throw corruptLogError(RAFT_LOG_DIRECTORY, 0, 'no segment');
  const { last, commit, snapshot, compacted } = log;
  const vote = recoverVote(stored, last);
  const lastLostPosition = lastLostPositionOf(
    newest.header.lastLostPosition,
    damage,
    last,
    vote.term,
  );
  const summary: LogSummary = {
    last,
    commit,
    snapshot,
    compacted,
    lastLostPosition,
  };
  const entries = log.entries(oldest.file);
  const isTailDamaged = damage !== null;
  return { vote, summary, entries, segments: spans, end, lastBatch, isTailDamaged };
}

/**
 * Returns the stored term and vote, or marks the vote as lost. A term is always stored before its
 * entries, so a missing term, or one below the last entry's, means that the vote was lost.
 */
function recoverVote(stored: StoredVote | null, last: LogPosition): StoredVote {
  if (stored !== null && stored.term >= last.term) return stored;
  const sequence = (stored?.sequence ?? 0) + 1;
  const newestSegment = stored?.newestSegment ?? 0;
  return { sequence, term: last.term, vote: null, newestSegment, damaged: true };
}

/**
 * The furthest log position that may have been lost in a damaged tail; null once the log has grown
 * past it again.
 */
function lastLostPositionOf(
  recordedLostPosition: LogPosition | null,
  damage: TailDamage | null,
  last: LogPosition,
  term: number,
): LogPosition | null {
  let lost = recordedLostPosition;
  if (damage !== null) {
    const damagedTailEnd =
      'last' in damage ? damage.last : { index: last.index + damage.lostEntriesMax, term };
    if (lost === null || isAtOrBeyond(damagedTailEnd, lost)) lost = damagedTailEnd;
  }
  return lost === null || isAtOrBeyond(last, lost) ? null : lost;
}

function* checkSnapshot(
  disk: Disk,
  identity: RaftLogIdentity,
  digest: SnapshotHasher,
  snapshot: Snapshot,
): Steps<void> {
  if (snapshot.index === 0) return;
  const file = snapshotFileName(snapshot);
  const bytes = yield* readStart(disk, file, snapshot.sizeBytes + SNAPSHOT_HEADER_BYTES_MAX);
  if (bytes.length === 0)
    throw corruptLogError(file, 0, 'this saved copy of the cluster state is missing or empty');
  const { dataOffset, snapshot: stored } = readSnapshotHeader(bytes, identity, file);
  const data = bytes.subarray(dataOffset, dataOffset + snapshot.sizeBytes);
  const isSameSnapshot = stored.index === snapshot.index && stored.digest === snapshot.digest;
  const sum = yield* call<string>((done) =>
    hashParts(digest, [data], (hash) => done(succeeded(hash))),
  );
  if (isSameSnapshot && data.length === snapshot.sizeBytes && sum === snapshot.digest) return;
  const what = 'this saved copy of the cluster state does not match the checksum in its name';
  throw corruptLogError(file, dataOffset, what);
}

/** Reads the state of a partly received snapshot. Null if it is absent, damaged or outdated. */
function* readPartialSnapshot(
  disk: Disk,
  identity: RaftLogIdentity,
  current: Snapshot,
): Steps<PartialSnapshotFile | null> {
  const bytes = yield* readStart(disk, PARTIAL_SNAPSHOT_FILE, SNAPSHOT_HEADER_BYTES_MAX);
  const read = outcomeOf(() => readSnapshotHeader(bytes, identity, PARTIAL_SNAPSHOT_FILE));
  if (!read.ok) return null;
  const layout = read.value;
  const { index, sizeBytes } = layout.snapshot;
  const receivedBytes = Math.min(readReceivedByteCount(bytes, layout), sizeBytes);
  const isWorthResuming = receivedBytes > 0 && index > current.index;
  return isWorthResuming ? { layout, receivedBytes } : null;
}

/** The files that a crash left before a rename or during a removal. */
function unreferencedFiles(
  files: readonly DiskFile[],
  { summary, segments, partialSnapshot }: RecoveredLog,
): readonly string[] {
  const oldest = segments[0]?.sequence ?? 0;
  const currentSnapshotFile =
    summary.snapshot.index === 0 ? null : snapshotFileName(summary.snapshot);
  return files
    .map(({ name }) => name)
    .filter((name) => {
      if (name.endsWith(TEMPORARY_SUFFIX)) return true;
      if (name === PARTIAL_SNAPSHOT_FILE) return partialSnapshot === null;
      if (isSnapshotFile(name)) return name !== currentSnapshotFile;
      const sequence = segmentNumberOf(name);
      return sequence !== null && sequence < oldest;
    });
}
