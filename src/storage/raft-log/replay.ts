/** Rebuilds the log from the records of all batches, in order. */

import type { Entry, Snapshot } from '../../protocols/raft/data.ts';
import type { LogPosition } from '../../protocols/raft/log.ts';
import type { Batch } from './formats/batch-format.ts';
import type { LogRecord } from './formats/record-format.ts';
import type { LogSummary } from './formats/segment-header.ts';
import { corruptLogError } from './log-error.ts';

export class LogReplayer {
  /** The contiguous entries that follow {@link #before}. */
  #entries: Entry[] = [];
  #positionBeforeEntries: LogPosition;
  #lastPosition: LogPosition;
  #commitIndex: number;
  #snapshot: Snapshot;
  #compactedThrough: LogPosition | null;

  /** Starts from the summary in the oldest segment's header. */
  constructor({ last, commit, snapshot, compacted }: LogSummary) {
    this.#positionBeforeEntries = last;
    this.#lastPosition = last;
    this.#commitIndex = commit;
    this.#snapshot = snapshot;
    this.#compactedThrough = compacted;
  }

  get last(): LogPosition {
    return this.#lastPosition;
  }
  get commit(): number {
    return this.#commitIndex;
  }
  get snapshot(): Snapshot {
    return this.#snapshot;
  }
  get compacted(): LogPosition | null {
    return this.#compactedThrough;
  }

  /** Throws `ERR_DWCP_CORRUPT` if the batch does not continue the log. */
  take({ header, records, end }: Batch, file: string): void {
    for (const record of records) {
      if (!this.#applyRecord(record))
        throw corruptLogError(file, end, 'its log entries are not consecutive');
    }
    const { index, term } = header.last;
    if (index !== this.#lastPosition.index || term !== this.#lastPosition.term) {
      throw corruptLogError(
        file,
        end,
        `the log ends at ${this.#lastPosition.index}, but a batch header says ${index}`,
      );
    }
    this.#commitIndex = header.commit;
  }

  /** The entries after the compacted part, or after the snapshot if nothing is compacted. */
  entries(file: string): readonly Entry[] {
    const base = (this.#compactedThrough ?? this.#snapshot).index;
    if (this.#lastPosition.index <= base) return [];
    if (this.#positionBeforeEntries.index > base) {
      throw corruptLogError(
        file,
        0,
        `the entries from ${base + 1} to ${this.#positionBeforeEntries.index} are missing`,
      );
    }
    return this.#entries.slice(base - this.#positionBeforeEntries.index);
  }

  #applyRecord(record: LogRecord): boolean {
    switch (record.type) {
      case 'entry':
        return this.#append(record.entry);
      case 'compact':
        this.#compactedThrough = record.through;
        return record.through.index <= this.#snapshot.index;
      case 'snapshot':
        // Ignore a snapshot that this replica took itself if a newer one is already in place. The
        // leader's snapshot may have been installed while this replica was still saving its own.
        if (!record.replacesLog && record.snapshot.index <= this.#snapshot.index) return true;
        this.#snapshot = record.snapshot;
        if (record.replacesLog) this.#resetToSnapshot(record.snapshot);
        return true;
    }
  }

  #append(entry: Entry): boolean {
    const { index, term } = entry;
    if (index > this.#lastPosition.index + 1) return false;
    if (index <= this.#positionBeforeEntries.index) {
      this.#entries = [];
      this.#positionBeforeEntries = { index: index - 1, term: 0 };
    }
    this.#entries.length = index - this.#positionBeforeEntries.index - 1;
    const previousTerm = this.#entries.at(-1)?.term ?? this.#positionBeforeEntries.term;
    if (term < previousTerm) return false;
    this.#entries.push(entry);
    this.#lastPosition = { index, term };
    return true;
  }

  #resetToSnapshot({ index, term }: Snapshot): void {
    this.#entries = [];
    this.#positionBeforeEntries = { index, term };
    this.#lastPosition = { index, term };
    this.#compactedThrough = null;
  }
}
