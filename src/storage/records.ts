/**
 * Durable records on a disk: `<kind>/<id>`. A record goes to a temporary file, which is synced and
 * renamed; then the directory is synced. A crash leaves the old or the new record, never half.
 * Operations become durable in call order. A prewrite is a temporary file that waits for its rename.
 */

import type { Disk, DiskFile } from '../ports/disk.ts';
import type { Storage, StoredRecord } from '../ports/storage.ts';
import { assert } from '../util/assert.ts';
import { type Completion, DwcpError, failed, succeeded } from '../util/errors.ts';
import {
  call,
  callEach,
  mayRunLater,
  runStepsWithoutClock,
  type Steps,
  tryCall,
} from '../util/steps.ts';
import { decodeRecord, encodeRecord } from './record-format.ts';

const RECORD_KEY_PATTERN = /^[a-z0-9-]+\/(?!\.{1,2}$)[^/\p{Cc}\p{Cs}]+$/u;
const TEMPORARY_SUFFIX = '.tmp~';

export class DiskStorage implements Storage {
  readonly #disk: Disk;
  readonly #queue: ((next: () => void) => void)[] = [];
  /** What each prewrite holds, by the record's file name. Null if writing it failed. */
  readonly #prewrites = new Map<string, Uint8Array | null>();
  #isBusy = false;
  #isClosed = false;

  constructor(disk: Disk) {
    this.#disk = disk;
  }

  /** Removes the temporary files that a crash left behind. */
  removeTemporaryFiles(done: Completion<void>): void {
    this.#run(this.#removeTemporaryFiles(), done);
  }

  put(key: string, value: Uint8Array, done: Completion<void>): void {
    this.#run(this.#put(fileNameOfKey(checkedKey(key)), encodeRecord(key, value)), done);
  }

  remove(key: string, done: Completion<void>): void {
    this.#run(this.#remove(fileNameOfKey(checkedKey(key))), done);
  }

  /** A failure is not reported, because `put` then writes the file again. */
  prewrite(key: string, value: Uint8Array | null): void {
    const name = fileNameOfKey(checkedKey(key));
    const steps = value ? this.#prewrite(name, encodeRecord(key, value)) : this.#dropPrewrite(name);
    this.#run(steps, () => {});
  }

  list(prefix: string, done: Completion<readonly StoredRecord[]>): void {
    assert(/^[a-z0-9-]+\//.test(prefix), `a prefix starts with a kind, got "${prefix}"`);
    this.#run(this.#list(prefix), done);
  }

  /** Completes after the queued operations. Later calls get `ERR_DWCP_CLOSED`. */
  close(done: Completion<void>): void {
    this.#enqueue<void>(done, (answer) =>
      this.#deferViaEmptyRead(() => answer(succeeded(undefined))),
    );
    this.#isClosed = true;
  }

  *#removeTemporaryFiles(): Steps<void> {
    this.#prewrites.clear();
    const files = yield* call<readonly DiskFile[]>((done) => this.#disk.list('', done));
    const names = files.map(({ name }) => name).filter(isTemporaryRecord);
    yield* callEach(names, (name, done) => this.#disk.remove(name, done));
  }

  *#put(name: string, record: Uint8Array): Steps<void> {
    const prewrite = this.#prewrites.get(name);
    this.#prewrites.delete(name);
    const rename = (done: Completion<void>): void =>
      this.#disk.rename(temporaryNameOf(name), name, done);
    const isPrewritten = prewrite != null && Buffer.compare(prewrite, record) === 0;
    // A prewrite may be days old, and somebody may have deleted its file as litter.
    if (!isPrewritten || !(yield* tryCall(rename)).ok) {
      yield* this.#writeTemporary(name, record);
      yield* call(rename);
    }
    yield* call((done) => this.#disk.syncDir(done));
  }

  *#writeTemporary(name: string, record: Uint8Array): Steps<void> {
    const temporary = temporaryNameOf(name);
    yield* call((done) => this.#disk.truncate(temporary, 0, done));
    yield* call((done) => this.#disk.writeAt(temporary, 0, record, done));
    yield* call((done) => this.#disk.fdatasync(temporary, done));
  }

  *#prewrite(name: string, record: Uint8Array): Steps<void> {
    this.#prewrites.set(name, null);
    yield* this.#writeTemporary(name, record);
    this.#prewrites.set(name, record);
  }

  *#dropPrewrite(name: string): Steps<void> {
    if (this.#prewrites.delete(name))
      yield* call((done) => this.#disk.remove(temporaryNameOf(name), done));
  }

  *#remove(name: string): Steps<void> {
    yield* call((done) => this.#disk.remove(name, done));
    yield* call((done) => this.#disk.syncDir(done));
  }

  *#list(prefix: string): Steps<readonly StoredRecord[]> {
    const files = yield* call<readonly DiskFile[]>((done) => this.#disk.list(prefix, done));
    const records: StoredRecord[] = [];
    for (const { name, size } of files.filter((file) => !isTemporaryRecord(file.name))) {
      const bytes = yield* call<Uint8Array>((done) => this.#disk.readAt(name, 0, size, done));
      const key = keyOfFileName(name);
      records.push({ key, value: decodeRecord(key, bytes) });
    }
    return records;
  }

  #run<T>(steps: Steps<T>, done: Completion<T>): void {
    mayRunLater(steps);
    this.#enqueue(done, (answer) => runStepsWithoutClock(steps, answer));
  }

  #enqueue<T>(done: Completion<T>, work: (answer: Completion<T>) => void): void {
    const isClosed = this.#isClosed;
    this.#queue.push((next) => {
      const answer: Completion<T> = (outcome) => {
        done(outcome);
        next();
      };
      if (!isClosed) return work(answer);
      this.#deferViaEmptyRead(() =>
        answer(
          failed(
            new DwcpError(
              'ERR_DWCP_CLOSED',
              "cannot read or save the agent's state in the data directory: the storage is closed",
              { hint: 'This is expected while the agent stops. Otherwise restart the agent.' },
            ),
          ),
        ),
      );
    });
    if (this.#isBusy) return;
    this.#isBusy = true;
    this.#runNextOperation();
  }

  /** Performs an empty read, so that `then` is never called synchronously. */
  #deferViaEmptyRead(then: () => void): void {
    this.#disk.readAt('nothing', 0, 0, then);
  }

  #runNextOperation(): void {
    const work = this.#queue.shift();
    if (work === undefined) this.#isBusy = false;
    else work(() => this.#runNextOperation());
  }
}

function temporaryNameOf(name: string): string {
  return `${name}${TEMPORARY_SUFFIX}`;
}

export function isTemporaryRecord(name: string): boolean {
  return name.endsWith(TEMPORARY_SUFFIX) && name.includes('/');
}

/**
 * The file name for a record's key. A key that ends like a temporary file gets one more "~", so
 * that the startup cleanup does not delete the record.
 */
function fileNameOfKey(key: string): string {
  return /\.tmp~+$/.test(key) ? `${key}~` : key;
}

function keyOfFileName(name: string): string {
  return /\.tmp~{2,}$/.test(name) ? name.slice(0, -1) : name;
}

function checkedKey(key: string): string {
  assert(RECORD_KEY_PATTERN.test(key), `not a record key: "${key}"`);
  return key;
}
