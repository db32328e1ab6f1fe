/**
 * Writes the newest segment. Batches are appended and synced one at a time. The file is extended
 * ahead of the batches, and its new length is synced first, so a file that is shorter than its
 * headers say was truncated.
 */
import type { Disk } from '../../ports/disk.ts';
import type { RaftLogIdentity } from '../../protocols/raft/log-storage.ts';
import type { Completion, Outcome } from '../../util/errors.ts';
import { type Steps, tryCall } from '../../util/steps.ts';
import { ByteWriter } from './byte-writer.ts';
import { createDurably } from './durable-file.ts';
import { roundUpToSector, SECTOR_BYTES, writeBatch } from './formats/batch-format.ts';
import type { LogRecord } from './formats/record-format.ts';
import { type LogSummary, writeSegmentHeader } from './formats/segment-header.ts';
import { withFileAndOffset } from './log-error.ts';
import { segmentFile } from './names.ts';
import type { RaftLogOptions } from './options.ts';

export interface SegmentWritePosition {
  readonly sequence: number;
  /** The byte offset of the next batch. */
  readonly offset: number;
  readonly fileBytes: number;
  readonly nextBatchSequence: number;
}

/**
 * When a segment grows, the new space is filled with zeros if more than this many batches of the
 * current size fit into it. Syncing those batches then avoids the file system's journal.
 */
const ZERO_FILL_BATCHES_MIN = 4;

export class SegmentWriter {
  readonly #disk: Disk;
  readonly #identity: RaftLogIdentity;
  readonly #options: RaftLogOptions;
  readonly #buffer = new ByteWriter(64 * 1024);
  #writePosition: SegmentWritePosition;

  constructor(
    disk: Disk,
    identity: RaftLogIdentity,
    options: RaftLogOptions,
    end: SegmentWritePosition,
  ) {
    this.#disk = disk;
    this.#identity = identity;
    this.#options = options;
    this.#writePosition = end;
  }

  get end(): SegmentWritePosition {
    return this.#writePosition;
  }
  get sequence(): number {
    return this.#writePosition.sequence;
  }
  get isFull(): boolean {
    return this.#writePosition.offset >= this.#options.segmentBytes;
  }

  /** Creates the next segment durably, before any batch is written there. */
  *begin(summary: LogSummary): Steps<void> {
    const { sequence, offset, nextBatchSequence } = this.#writePosition;
    const next = sequence + 1;
    const header = { ...summary, sequence: next, previousSegmentBytes: offset, nextBatchSequence };
    const { segmentGrowthBytesMin } = this.#options;
    const { length } = writeSegmentHeader(this.#identity, { ...header, fileBytes: 0 });
    const fileBytes = roundUpToSector(length + segmentGrowthBytesMin);
    const file = new Uint8Array(fileBytes);
    file.set(writeSegmentHeader(this.#identity, { ...header, fileBytes }));
    const name = segmentFile(next);
    this.#writePosition = { sequence: next, offset: length, fileBytes, nextBatchSequence };
    yield* createDurably(this.#disk, name, file);
  }

  /** Appends and syncs one batch. `last` is the end of the log after the batch. */
  *append(
    records: readonly LogRecord[],
    { last, commit }: Pick<LogSummary, 'last' | 'commit'>,
  ): Steps<void> {
    const { sequence, offset, nextBatchSequence } = this.#writePosition;
    this.#buffer.reset();
    const { end, fileBytes } = writeBatch(
      this.#buffer,
      sequence,
      offset,
      records,
      { sequence: nextBatchSequence, last, commit },
      (batchEnd) => this.#fileBytesForBatchEnd(batchEnd),
    );
    const bytes = this.#buffer.written;
    const previousFileBytes = this.#writePosition.fileBytes;
    this.#writePosition = {
      sequence,
      offset: end,
      fileBytes,
      nextBatchSequence: nextBatchSequence + 1,
    };
    if (fileBytes !== previousFileBytes) {
      const isLargeBatch = bytes.length * ZERO_FILL_BATCHES_MIN >= fileBytes - end;
      if (isLargeBatch) yield* this.#growSparsely(fileBytes);
      else yield* this.#writeZeros(previousFileBytes, fileBytes);
    }
    yield* this.writeAndSync(offset, bytes);
  }

  /** Does not move the write position. */
  writeAndSync(offset: number, bytes: Uint8Array): Steps<void> {
    const name = segmentFile(this.sequence);
    return this.#changeAndSync(offset, (done) => this.#disk.writeAt(name, offset, bytes, done));
  }

  /**
   * The file length needed for a batch that ends at `end`. At least one sector stays free after the
   * batch, so that a truncation exactly at its end is detected.
   */
  #fileBytesForBatchEnd(end: number): number {
    const { fileBytes } = this.#writePosition;
    if (end + SECTOR_BYTES <= fileBytes) return fileBytes;
    const { segmentGrowthBytesMin, segmentGrowthBytesMax } = this.#options;
    const growthBytes = Math.min(Math.max(fileBytes, segmentGrowthBytesMin), segmentGrowthBytesMax);
    return roundUpToSector(end + growthBytes);
  }

  /**
   * Grows the file sparsely. Used for large batches, where writing zeros first would double the
   * disk's work.
   */
  #growSparsely(to: number): Steps<void> {
    const name = segmentFile(this.sequence);
    return this.#changeAndSync(to, (done) => this.#disk.truncate(name, to, done));
  }

  #writeZeros(from: number, to: number): Steps<void> {
    return this.writeAndSync(from, new Uint8Array(to - from));
  }

  /** Queues the change and the sync together. The disk performs them in order. */
  *#changeAndSync(offset: number, change: (done: Completion<void>) => void): Steps<void> {
    const name = segmentFile(this.sequence);
    let changeOutcome = null as Outcome<void> | null;
    change((outcome) => {
      changeOutcome = outcome;
    });
    const syncOutcome = yield* tryCall((done) => this.#disk.fdatasync(name, done));
    const outcome = changeOutcome?.ok === false ? changeOutcome : syncOutcome;
    if (!outcome.ok) throw withFileAndOffset(name, offset, outcome.error);
  }
}
