/** The durable log of one PBFT replica, in `pbft/NNN.log`. Each checkpoint starts a new file. */

import type { Disk, DiskFile } from '../../ports/disk.ts';
import type { OpenedPbftLog, PbftLog } from '../../protocols/pbft/log-storage.ts';
import type { PbftRecord } from '../../protocols/pbft/types.ts';
import { type Completion, DwcpError, type Outcome, succeeded } from '../../util/errors.ts';
import { KEEP_OLD_DATA_DIRECTORY_HINT } from '../../util/hints.ts';
import { call, callEach, runStepsWithoutClock, type Steps } from '../../util/steps.ts';
import { openEraDisk } from '../era-disk.ts';
import { createDurably } from '../raft-log/durable-file.ts';
import { decodeWrites, encodeWrite } from './frames.ts';
import { decodeRecord, encodeRecord } from './record-codec.ts';

const PBFT_LOG_DIRECTORY = 'pbft/';
const LOG_FILE_PATTERN = /^pbft\/(\d{12})\.log$/;

export function openPbftLogOfEra(disk: Disk, era: number, done: Completion<OpenedPbftLog>): void {
  openEraDisk(disk, era, 'pbft', (eraDisk) =>
    eraDisk.ok ? openPbftLog(eraDisk.value, done) : done(eraDisk),
  );
}

export function openPbftLog(disk: Disk, done: Completion<OpenedPbftLog>): void {
  runStepsWithoutClock(openNewestFile(disk), done);
}

function* openNewestFile(disk: Disk): Steps<OpenedPbftLog> {
  const listing = yield* call<readonly DiskFile[]>((done) => disk.list(PBFT_LOG_DIRECTORY, done));
  const files = listing.filter(({ name }) => LOG_FILE_PATTERN.test(name));
  const newestFile = files.pop();
  if (newestFile === undefined) {
    const log = new FilePbftLog(disk, 0, 0);
    yield* call((done) => log.write([], true, done));
    return { log, records: [] };
  }
  const { name, size } = newestFile;
  const bytes = yield* call<Uint8Array>((done) => disk.readAt(name, 0, size, done));
  const { records: decodedRecords, endOffset, isDamaged } = decodeWrites(bytes);
  const records = decodedRecords.map(decodeRecord).filter((record) => record !== null);
  if (isDamaged || endOffset === 0 || records.length < decodedRecords.length)
    throw damagedLogError(name, endOffset);
  // Older files remain if a crash came after a checkpoint was written but before its
  // predecessor was removed.
  yield* callEach(files, (older, done) => disk.remove(older.name, done));
  // Truncate a torn write, or new records would be appended after the torn bytes.
  yield* call((done) => disk.truncate(name, endOffset, done));
  const log = new FilePbftLog(disk, Number(LOG_FILE_PATTERN.exec(name)?.[1]), endOffset);
  return { log, records };
}

function damagedLogError(name: string, offset: number): DwcpError {
  return new DwcpError(
    'ERR_DWCP_CORRUPT',
    `${name}, offset ${offset}: the stored PBFT log is damaged (the file in the data directory where this host records its votes on cluster decisions)`,
    {
      hint: `This host could contradict its earlier votes, so it must rejoin the cluster as a new member. Check the disk; then start its agent with an empty data directory, and run "dwcp group add" with its name on the other voting hosts. ${KEEP_OLD_DATA_DIRECTORY_HINT}`,
    },
  );
}

interface PendingWrite {
  readonly records: readonly Uint8Array[];
  readonly done: Completion<void>;
}

class FilePbftLog implements PbftLog {
  readonly #disk: Disk;
  #fileNumber: number;
  #endOffset: number;
  /**
   * Writes that arrived while the disk was busy; they will share one sync. `#nextFlushReplacesLog`
   * is true if they replace the whole log instead of being appended.
   */
  #pendingWrites: PendingWrite[] = [];
  #nextFlushReplacesLog = false;
  #isBusy = false;

  constructor(disk: Disk, file: number, endOffset: number) {
    this.#disk = disk;
    this.#fileNumber = file;
    this.#endOffset = endOffset;
  }

  write(records: readonly PbftRecord[], replaces: boolean, done: Completion<void>): void {
    if (replaces) {
      // This write replaces the whole log, so the queued records need not be written. Keep their
      // callbacks, which complete together with this write.
      this.#pendingWrites = this.#pendingWrites.map((each) => ({ ...each, records: [] }));
      this.#nextFlushReplacesLog = true;
    }
    this.#pendingWrites.push({ records: records.map(encodeRecord), done });
    this.#flushPendingWrites();
  }

  #flushPendingWrites(): void {
    if (this.#isBusy || this.#pendingWrites.length === 0) return;
    const waiting = this.#pendingWrites;
    this.#pendingWrites = [];
    this.#isBusy = true;
    const records = waiting.flatMap((each) => each.records);
    const done: Completion<void> = (outcome) => {
      this.#isBusy = false;
      for (const each of waiting) each.done(outcome);
      this.#flushPendingWrites();
    };
    if (this.#nextFlushReplacesLog) runStepsWithoutClock(this.#begin(records), done);
    else this.#append(records, done);
  }

  #append(records: readonly Uint8Array[], done: Completion<void>): void {
    const name = logFileName(this.#fileNumber);
    const bytes = encodeWrite(this.#endOffset, records);
    let written: Outcome<void> = succeeded(undefined);
    // Queue the write and the sync together, so that the disk can merge them into one call.
    this.#disk.writeAt(name, this.#endOffset, bytes, (outcome) => {
      written = outcome;
    });
    this.#disk.fdatasync(name, (outcome) => done(written.ok ? outcome : written));
    this.#endOffset += bytes.length;
  }

  *#begin(records: readonly Uint8Array[]): Steps<void> {
    this.#nextFlushReplacesLog = false;
    const previousFileNumber = this.#fileNumber;
    this.#fileNumber += 1;
    const bytes = encodeWrite(0, records);
    this.#endOffset = bytes.length;
    yield* createDurably(this.#disk, logFileName(this.#fileNumber), bytes);
    if (previousFileNumber > 0)
      yield* call((done) => this.#disk.remove(logFileName(previousFileNumber), done));
  }
}

function logFileName(file: number): string {
  return `${PBFT_LOG_DIRECTORY}${String(file).padStart(12, '0')}.log`;
}
