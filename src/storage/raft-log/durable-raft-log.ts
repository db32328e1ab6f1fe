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
import { type Completion, DwcpError, failed, type Outcome, succeeded } from '../../util/errors.ts';
import type { LogRecord } from './formats/record-format.ts';
import type { LogSummary } from './formats/segment-header.ts';
import { withFileAndOffset } from './log-error.ts';
import { PARTIAL_SNAPSHOT_FILE, segmentFile, VOTE_FILE } from './names.ts';
import type { RaftLogOptions } from './options.ts';
import type { RecoveredLog, SegmentSpan } from './recovery.ts';
import { SegmentWriter } from './segment-writer.ts';
import type { SnapshotFiles } from './snapshot-files.ts';
import { runInSequence, type Step } from './steps.ts';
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
  persistRecoveredState(
    { lastBatch, isTailDamaged, partialSnapshot }: RecoveredLog,
    done: Completion<void>,
  ): void {
    const { term, vote } = this.#vote;
    const work: Step[] = [...this.#voteSteps({ term, vote })];
    if (lastBatch !== null) {
      const { offset, bytes } = lastBatch;
      work.push((next) => this.#segmentWriter.rewriteAndSync(offset, bytes, next));
    }
    if (partialSnapshot !== null)
      work.push((next) => this.#disk.fdatasync(PARTIAL_SNAPSHOT_FILE, next));
    work.push((next) => this.#disk.syncDir(next));
    if (isTailDamaged) work.push((next) => this.#beginSegment(next));
    runInSequence(work, done);
  }

  #beginSegment(done: Completion<void>): void {
    const { sequence } = this.#segmentWriter;
    this.#olderSegments.push({ sequence, lastIndex: this.#newestSegmentLastIndex });
    this.#newestSegmentLastIndex = this.#summary.last.index;
    const createSegment: Step = (next) => this.#segmentWriter.begin(this.#summary, next);
    const { term, vote } = this.#vote;
    runInSequence(
      [createSegment, (next) => runInSequence(this.#voteSteps({ term, vote }), next)],
      done,
    );
  }

  write(write: RaftWrite, done: Completion<void>): void {
    if (write.type === 'persistSnapshotChunk') this.#enqueue({ kind: 'chunk', chunk: write, done });
    else this.#enqueue({ kind: 'write', write, done });
  }

  saveSnapshot(snapshot: Snapshot, data: Uint8Array, done: Completion<void>): void {
    this.#snapshotFiles.save(snapshot, data, (outcome) => {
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
    const terminalError = this.#terminalError;
    // If the log has failed or is closed, write nothing. Do an empty read instead, so that the
    // error is still delivered asynchronously.
    const work = terminalError === null ? this.#stepsOf(round, head) : [this.#deferViaEmptyRead];
    runInSequence(work, (outcome) =>
      this.#finish(round, terminalError === null ? outcome : failed(terminalError)),
    );
  }

  readonly #deferViaEmptyRead: Step = (next) =>
    this.#disk.readAt(VOTE_FILE, 0, 0, (outcome) =>
      next(outcome.ok ? succeeded(undefined) : outcome),
    );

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

  #stepsOf(round: readonly QueuedOperation[], head: QueuedOperation): readonly Step[] {
    if (head.kind === 'close') return [this.#deferViaEmptyRead];
    if (head.kind === 'chunk') {
      const chunks = round.flatMap((each) => (each.kind === 'chunk' ? [each.chunk] : []));
      return [(next) => this.#snapshotFiles.receive(chunks, next)];
    }
    if (head.kind === 'write' && head.write.type === 'discardSnapshot') {
      const { snapshot, received } = head.write;
      return [
        (next) =>
          received
            ? this.#snapshotFiles.discardPartialSnapshot(snapshot, next)
            : this.#snapshotFiles.discard(snapshot, next),
      ];
    }
    return this.#batchSteps(round);
  }

  #batchSteps(round: readonly QueuedOperation[]): readonly Step[] {
    const work: Step[] = [];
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
          work.push((next) => this.#snapshotFiles.install(installedSnapshot, next));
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
    if (hasVoteChanged || records.length === 0) work.push(...this.#voteSteps({ term, vote }));
    if (records.length === 0) return work;
    if (this.#segmentWriter.isFull) work.push((next) => this.#beginSegment(next));
    const { lastLostPosition } = this.#summary;
    const nextSummary: LogSummary = {
      last: { index: last.index, term: last.term },
      commit,
      snapshot,
      compacted,
      lastLostPosition: positionIfStillLost(lastLostPosition, last),
    };
    work.push((next) => {
      for (const record of records) {
        if (record.type !== 'entry') continue;
        this.#newestSegmentLastIndex = Math.max(this.#newestSegmentLastIndex, record.entry.index);
      }
      this.#summary = nextSummary;
      this.#segmentWriter.append(records, nextSummary, next);
    });
    if (dropThroughIndex > 0)
      work.push((next) => this.#dropCompactedSegments(dropThroughIndex, next));
    return work;
  }

  /**
   * Returns the steps that store the term and vote. The file's two copies are written in one call,
   * but lie in separate disk blocks, so that damage to one spares the other.
   */
  #voteSteps({ term, vote }: Pick<HardState, 'term' | 'vote'>): readonly Step[] {
    const { damaged, sequence } = this.#vote;
    const newestSegment = this.#segmentWriter.sequence;
    const stored = { sequence: sequence + 1, term, vote, newestSegment, damaged };
    this.#vote = stored;
    const bytes = encodeVoteFile(this.#identity, stored);
    const withErrorLocation = (next: Completion<void>): Completion<void> => {
      return (outcome) =>
        next(outcome.ok ? outcome : failed(withFileAndOffset(VOTE_FILE, 0, outcome.error)));
    };
    return [
      (next) => this.#disk.writeAt(VOTE_FILE, 0, bytes, withErrorLocation(next)),
      (next) => this.#disk.fdatasync(VOTE_FILE, withErrorLocation(next)),
    ];
  }

  /**
   * Removes the segment files whose entries have all been compacted. The oldest goes first, so that
   * a crash leaves no gap in the log.
   */
  #dropCompactedSegments(throughIndex: number, done: Completion<void>): void {
    const work: Step[] = [];
    while ((this.#olderSegments[0]?.lastIndex ?? Number.POSITIVE_INFINITY) <= throughIndex) {
      const dropped = this.#olderSegments.shift();
      if (dropped === undefined) break;
      work.push((next) => this.#disk.remove(segmentFile(dropped.sequence), next));
    }
    runInSequence(work, done);
  }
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
