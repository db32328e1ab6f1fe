/** The durable log of one PBFT replica, in `pbft/NNN.log`. Each checkpoint starts a new file. */

import type { Disk, DiskFile } from '../../ports/disk.ts';
import type { OpenedPbftLog, PbftLog } from '../../protocols/pbft/log-storage.ts';
import type { PbftRecord } from '../../protocols/pbft/types.ts';
import { type Completion, DwcpError, failed, type Outcome, succeeded } from '../../util/errors.ts';
import { KEEP_OLD_DATA_DIRECTORY_HINT } from '../../util/hints.ts';
import { openEraDisk } from '../era-disk.ts';
import { createDurably } from '../raft-log/durable-file.ts';
import { runInSequence, type Step } from '../raft-log/steps.ts';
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
  disk.list(PBFT_LOG_DIRECTORY, (listing) => {
    if (!listing.ok) return done(listing);
    const files = listing.value.filter(({ name }) => LOG_FILE_PATTERN.test(name));
    const newestFile = files.at(-1);
    if (newestFile === undefined) {
      const log = new FilePbftLog(disk, 0, 0);
      return log.write([], true, (writeOutcome) =>
        done(writeOutcome.ok ? succeeded({ log, records: [] }) : writeOutcome),
      );
    }
    disk.readAt(newestFile.name, 0, newestFile.size, (read) => {
      const outcome = read.ok ? toOpenedLog(disk, newestFile, read.value) : read;
      if (!outcome.ok) return done(outcome);
      // Older files remain if a crash came after a checkpoint was written but before its
      // predecessor was removed.
      const removeOlderFiles = files.slice(0, -1).map(
        ({ name }): Step =>
          (next) =>
            disk.remove(name, next),
      );
      // Truncate a torn write, or new records would be appended after the torn bytes.
      const truncateTornTail: Step = (next) =>
        disk.truncate(newestFile.name, outcome.value.intactEndOffset, next);
      runInSequence([...removeOlderFiles, truncateTornTail], (cleanupOutcome) =>
        done(cleanupOutcome.ok ? outcome : cleanupOutcome),
      );
    });
  });
}

function toOpenedLog(
  disk: Disk,
  { name }: DiskFile,
  bytes: Uint8Array,
): Outcome<OpenedPbftLog & { readonly intactEndOffset: number }> {
  const { records: decodedRecords, endOffset, isDamaged } = decodeWrites(bytes);
  const records = decodedRecords.map(decodeRecord).filter((record) => record !== null);
  if (isDamaged || endOffset === 0 || records.length < decodedRecords.length) {
    return failed(damagedLogError(name, endOffset));
  }
  const log = new FilePbftLog(disk, Number(LOG_FILE_PATTERN.exec(name)?.[1]), endOffset);
  return succeeded({ log, records, intactEndOffset: endOffset });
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
    if (this.#nextFlushReplacesLog) this.#begin(records, done);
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

  #begin(records: readonly Uint8Array[], done: Completion<void>): void {
    this.#nextFlushReplacesLog = false;
    const previousFileNumber = this.#fileNumber;
    this.#fileNumber += 1;
    const bytes = encodeWrite(0, records);
    this.#endOffset = bytes.length;
    const work: Step[] = [
      (next) => createDurably(this.#disk, logFileName(this.#fileNumber), bytes, next),
    ];
    if (previousFileNumber > 0)
      work.push((next) => this.#disk.remove(logFileName(previousFileNumber), next));
    runInSequence(work, done);
  }
}

function logFileName(file: number): string {
  return `${PBFT_LOG_DIRECTORY}${String(file).padStart(12, '0')}.log`;
}
