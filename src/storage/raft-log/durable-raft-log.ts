/**
 * One replica's durable log. Writes wait in one queue. A round takes the leading writes that can
 * share a sync, and later writes form the next round.
 *
 *   term or vote changed   the vote file, synced before any batch that depends on the term
 *   entries, compactions   one batch in the newest segment, one sync
 *   snapshot chunks        the partial file, one sync
 *   an installed snapshot  a round of its own: the rename, then the batch that drops the log
 */
import type { Disk } from '../../ports/disk.ts';
import type { HardState, Snapshot } from '../../protocols/raft/data.ts';
import { entryBytes } from '../../protocols/raft/entry-size.ts';
import { isAtOrBeyond, type LogPosition } from '../../protocols/raft/log.ts';
import type { RaftLog, RaftLogIdentity, RaftWrite } from '../../protocols/raft/log-storage.ts';
import type { PersistSnapshotChunk } from '../../protocols/raft/types.ts';
import { type Completion, DwcpError, type Outcome, succeeded } from '../../util/errors.ts';
import { call, runStepsWithoutClock, type Steps, tryCall } from '../../util/steps.ts';
import type { LogRecord } from './formats/record-format.ts';
import type { LogSummary } from './formats/segment-header.ts';
import { locateErrors } from './log-error.ts';
import { PARTIAL_SNAPSHOT_FILE, segmentFile, snapshotFileName, VOTE_FILE } from './names.ts';
import type { RaftLogOptions } from './options.ts';
import type { RecoveredLog, SegmentSpan } from './recovery.ts';
import { SegmentWriter } from './segment-writer.ts';
import type { SnapshotFiles } from './snapshot-files.ts';
import { encodeVoteFile, type StoredVote } from './vote-file.ts';

type QueuedOperation = LogOperation & { readonly done: Completion<void> };

type LogOperation =
  | { readonly kind: 'write'; readonly write: Exclude<RaftWrite, PersistSnapshotChunk> }
  | { readonly kind: 'chunk'; readonly chunk: PersistSnapshotChunk }
  | { readonly kind: 'saved'; readonly snapshot: Snapshot }
  | { readonly kind: 'close' };

export class DurableRaftLog implements RaftLog {
  readonly #disk: Disk;
  readonly #identity: RaftLogIdentity;
  readonly #options: RaftLogOptions;
  readonly #snapshotFiles: SnapshotFiles;
  readonly #segmentWriter: SegmentWriter;
  #vote: StoredVote;
  #summary: LogSummary;
  /** All segments but the newest, oldest first. */
  readonly #olderSegments: SegmentSpan[];
  /** The highest log index that appears in the newest segment file. */
  #newestSegmentLastIndex: number;
  readonly #queue: QueuedOperation[] = [];
  #isBusy = false;
  #terminalError: DwcpError | null = null;

  constructor(
    disk: Disk,
    identity: RaftLogIdentity,
    options: RaftLogOptions,
    files: SnapshotFiles,
    recovered: RecoveredLog,
  ) {
    this.#disk = disk;
    this.#identity = identity;
    this.#options = options;
    this.#snapshotFiles = files;
    this.#segmentWriter = new SegmentWriter(disk, identity, options, recovered.end);
    this.#vote = recovered.vote;
    this.#summary = recovered.summary;
    this.#olderSegments = recovered.segments.slice(0, -1);
    this.#newestSegmentLastIndex = recovered.segments.at(-1)?.lastIndex ?? 0;
  }

  /**
   * Makes the recovered state durable by writing the same bytes again. They may exist only in the
   * page cache, if a killed process never synced them or a failed sync marked them clean. If the
   * newest segment ends in damage, it is left as it is and a new segment is started.
   */
  *persistRecoveredState({ lastBatch, isTailDamaged, partialSnapshot }: RecoveredLog): Steps<void> {
    yield* this.#storeVote(this.#vote);
    if (lastBatch !== null)
      yield* this.#segmentWriter.writeAndSync(lastBatch.offset, lastBatch.bytes);
    if (partialSnapshot !== null)
      yield* call((done) => this.#disk.fdatasync(PARTIAL_SNAPSHOT_FILE, done));
    yield* call((done) => this.#disk.syncDir(done));
    if (isTailDamaged) yield* this.#beginSegment();
  }

  *#beginSegment(): Steps<void> {
    const { sequence } = this.#segmentWriter;
    this.#olderSegments.push({ sequence, lastIndex: this.#newestSegmentLastIndex });
    this.#newestSegmentLastIndex = this.#summary.last.index;
    yield* this.#segmentWriter.begin(this.#summary);
    yield* this.#storeVote(this.#vote);
  }

  write(write: RaftWrite, done: Completion<void>): void {
    if (write.type === 'persistSnapshotChunk') this.#enqueue({ kind: 'chunk', chunk: write, done });
    else this.#enqueue({ kind: 'write', write, done });
  }

  saveSnapshot(snapshot: Snapshot, data: Uint8Array, done: Completion<void>): void {
    const saving = this.#snapshotFiles.save(snapshot, data);
    runStepsWithoutClock(locateErrors(snapshotFileName(snapshot), 0, saving), (outcome) => {
      if (!outcome.ok) return done(outcome);
      this.#enqueue({ kind: 'saved', snapshot, done });
    });
  }

  readSnapshot(
    snapshot: Snapshot,
    offset: number,
    lengthBytes: number,
    done: Completion<Uint8Array>,
  ): void {
    this.#snapshotFiles.read(snapshot, offset, lengthBytes, done);
  }

  verifySnapshot(snapshot: Snapshot, done: Completion<boolean>): void {
    this.#snapshotFiles.verify(snapshot, done);
  }

  /** Completes after the queued writes. The caller closes the disk. */
  close(done: Completion<void>): void {
    this.#enqueue({ kind: 'close', done });
  }

  #enqueue(operation: QueuedOperation): void {
    this.#queue.push(operation);
    if (this.#isBusy) return;
    this.#isBusy = true;
    this.#runNextBatch();
  }

  #runNextBatch(): void {
    const round = this.#takeBatch();
    const [head] = round;
    if (head === undefined) {
      this.#isBusy = false;
      return;
    }
    runStepsWithoutClock(this.#writeRound(round, head), (outcome) => this.#finish(round, outcome));
  }

  #finish(round: readonly QueuedOperation[], outcome: Outcome<void>): void {
    if (!outcome.ok) this.#terminalError ??= outcome.error;
    const isCloseOperation = round[0]?.kind === 'close';
    if (isCloseOperation)
      this.#terminalError ??= new DwcpError(
        'ERR_DWCP_CLOSED',
        'cannot read or save the cluster state on this host: its files are already closed',
        { hint: 'This is expected while the agent stops. Otherwise restart the agent.' },
      );
    for (const { done } of round) done(isCloseOperation ? succeeded(undefined) : outcome);
    this.#runNextBatch();
  }

  /** Takes the queued writes that can share the next sync. */
  #takeBatch(): readonly QueuedOperation[] {
    const [head] = this.#queue;
    if (head === undefined) return [];
    let count = 1;
    let bytes = estimatedBytesOf(head);
    for (; count < this.#queue.length; count += 1) {
      const next = this.#queue[count];
      if (next === undefined || needsOwnBatch(head) || needsOwnBatch(next)) break;
      if ((next.kind === 'chunk') !== (head.kind === 'chunk')) break;
      bytes += estimatedBytesOf(next);
      if (bytes > this.#options.batchBytes) break;
    }
    return this.#queue.splice(0, count);
  }

  *#writeRound(round: readonly QueuedOperation[], head: QueuedOperation): Steps<void> {
    const files = this.#snapshotFiles;
    if (this.#terminalError !== null || head.kind === 'close') {
      // Nothing is written any more. The empty read keeps the answer asynchronous.
      const read = yield* tryCall((done) => this.#disk.readAt(VOTE_FILE, 0, 0, done));
      if (this.#terminalError !== null) throw this.#terminalError;
      if (!read.ok) throw read.error;
    } else if (head.kind === 'chunk') {
      const chunks = round.flatMap((each) => (each.kind === 'chunk' ? [each.chunk] : []));
      yield* locateErrors(PARTIAL_SNAPSHOT_FILE, head.chunk.offset, files.receive(chunks));
    } else if (head.kind === 'write' && head.write.type === 'discardSnapshot') {
      const { snapshot, received } = head.write;
      if (received) yield* call((done) => files.discardPartialSnapshot(snapshot, done));
      else yield* call((done) => files.discard(snapshot, done));
    } else {
      yield* this.#writeBatch(round);
    }
  }

  *#writeBatch(round: readonly QueuedOperation[]): Steps<void> {
    const records: LogRecord[] = [];
    let hardState: HardState | null = null;
    let { last, commit, snapshot, compacted } = this.#summary;
    let dropThroughIndex = 0;
    for (const each of round) {
      if (each.kind === 'saved') {
        records.push({ type: 'snapshot', snapshot: each.snapshot, replacesLog: false });
        if (each.snapshot.index > snapshot.index) snapshot = each.snapshot;
      } else if (each.kind === 'write' && each.write.type === 'compact') {
        const { throughIndex: index, throughTerm: term } = each.write;
        records.push({ type: 'compact', through: { index, term } });
        compacted = { index, term };
        dropThroughIndex = index;
      } else if (each.kind === 'write' && each.write.type === 'persist') {
        const { write } = each;
        ({ hardState } = write);
        commit = hardState.commit;
        if (write.snapshot !== null) {
          const installedSnapshot = write.snapshot;
          yield* this.#snapshotFiles.install(installedSnapshot);
          records.push({ type: 'snapshot', snapshot: installedSnapshot, replacesLog: true });
          snapshot = installedSnapshot;
          compacted = null;
          last = { index: installedSnapshot.index, term: installedSnapshot.term };
          dropThroughIndex = Number.POSITIVE_INFINITY;
        }
        for (const entry of write.entries) records.push({ type: 'entry', entry });
        last = write.entries.at(-1) ?? last;
      }
    }
    const { term, vote } = hardState ?? this.#vote;
    const hasVoteChanged = term !== this.#vote.term || vote !== this.#vote.vote;
    // Write the vote file if the term or vote changed. Also write it if there is nothing else to
    // write, so that the callers' callbacks are never called synchronously.
    if (hasVoteChanged || records.length === 0) yield* this.#storeVote({ term, vote });
    if (records.length === 0) return;
    if (this.#segmentWriter.isFull) yield* this.#beginSegment();
    const { lastLostPosition } = this.#summary;
    this.#summary = {
      last: { index: last.index, term: last.term },
      commit,
      snapshot,
      compacted,
      lastLostPosition: positionIfStillLost(lastLostPosition, last),
    };
    for (const record of records) {
      if (record.type !== 'entry') continue;
      this.#newestSegmentLastIndex = Math.max(this.#newestSegmentLastIndex, record.entry.index);
    }
    yield* this.#segmentWriter.append(records, this.#summary);
    if (dropThroughIndex > 0) yield* this.#dropCompactedSegments(dropThroughIndex);
  }

  /**
   * The file's two copies are written in one call, but lie in separate disk blocks, so that damage
   * to one spares the other.
   */
  *#storeVote({ term, vote }: Pick<HardState, 'term' | 'vote'>): Steps<void> {
    const { damaged, sequence } = this.#vote;
    const newestSegment = this.#segmentWriter.sequence;
    this.#vote = { sequence: sequence + 1, term, vote, newestSegment, damaged };
    const bytes = encodeVoteFile(this.#identity, this.#vote);
    yield* locateErrors(VOTE_FILE, 0, overwriteVoteFile(this.#disk, bytes));
  }

  /**
   * Removes the segment files whose entries have all been compacted. The oldest goes first, so that
   * a crash leaves no gap in the log.
   */
  *#dropCompactedSegments(throughIndex: number): Steps<void> {
    while ((this.#olderSegments[0]?.lastIndex ?? Number.POSITIVE_INFINITY) <= throughIndex) {
      const dropped = this.#olderSegments.shift();
      if (dropped === undefined) break;
      yield* call((done) => this.#disk.remove(segmentFile(dropped.sequence), done));
    }
  }
}

function* overwriteVoteFile(disk: Disk, bytes: Uint8Array): Steps<void> {
  yield* call((done) => disk.writeAt(VOTE_FILE, 0, bytes, done));
  yield* call((done) => disk.fdatasync(VOTE_FILE, done));
}

function positionIfStillLost(lost: LogPosition | null, last: LogPosition): LogPosition | null {
  return lost === null || isAtOrBeyond(last, lost) ? null : lost;
}

function needsOwnBatch(operation: QueuedOperation): boolean {
  if (operation.kind === 'close') return true;
  if (operation.kind !== 'write') return false;
  const { write } = operation;
  return write.type === 'discardSnapshot' || (write.type === 'persist' && write.snapshot !== null);
}

function estimatedBytesOf(operation: QueuedOperation): number {
  if (operation.kind === 'chunk') return operation.chunk.data.length;
  if (operation.kind !== 'write' || operation.write.type !== 'persist') return 64;
  let bytes = 0;
  for (const entry of operation.write.entries) bytes += entryBytes(entry);
  return bytes;
}
