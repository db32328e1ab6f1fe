/**
 * Durable records on a disk: `<kind>/<id>`. A record goes to a temporary file, which is synced and
 * renamed; then the directory is synced. A crash leaves the old or the new record, never half.
 * Operations become durable in call order.
 */
import type { Disk } from '../ports/disk.ts';
import type { Storage, StoredRecord } from '../ports/storage.ts';
import { assert } from '../util/assert.ts';
import { type Completion, DwcpError, failed, succeeded } from '../util/errors.ts';
import { inTurn } from '../util/in-turn.ts';
import { decodeRecord, encodeRecord } from './record-format.ts';

const KEY = /^[a-z0-9-]+\/(?!\.{1,2}$)[^/\p{Cc}\p{Cs}]+$/u;
const TEMPORARY_SUFFIX = '.tmp~';

type Step = (next: Completion<void>) => void;

export class DiskStorage implements Storage {
  readonly #disk: Disk;
  readonly #queue: ((next: () => void) => void)[] = [];
  #busy = false;
  #isClosed = false;

  constructor(disk: Disk) {
    this.#disk = disk;
  }

  /** Removes the temporary files of `put` calls that a crash interrupted. */
  tidy(done: Completion<void>): void {
    this.#inOrder<void>(done, (answer) => {
      this.#disk.list('', (listed) => {
        if (!listed.ok) return answer(listed);
        const names = listed.value.map(({ name }) => name).filter(isTemporaryRecord);
        this.#steps(
          names.map(
            (name): Step =>
              (next) =>
                this.#disk.remove(name, next),
          ),
          answer,
        );
      });
    });
  }

  put(key: string, value: Uint8Array, done: Completion<void>): void {
    const disk = this.#disk;
    const record = encodeRecord(checkedKey(key), value);
    const name = fileOf(key);
    const temporary = `${name}${TEMPORARY_SUFFIX}`;
    this.#inOrder<void>(done, (answer) => {
      const work: readonly Step[] = [
        (next) => disk.truncate(temporary, 0, next),
        (next) => disk.writeAt(temporary, 0, record, next),
        (next) => disk.fdatasync(temporary, next),
        (next) => disk.rename(temporary, name, next),
        (next) => disk.syncDir(next),
      ];
      this.#steps(work, answer);
    });
  }

  remove(key: string, done: Completion<void>): void {
    const disk = this.#disk;
    const name = fileOf(checkedKey(key));
    this.#inOrder<void>(done, (answer) => {
      this.#steps([(next) => disk.remove(name, next), (next) => disk.syncDir(next)], answer);
    });
  }

  list(prefix: string, done: Completion<readonly StoredRecord[]>): void {
    assert(/^[a-z0-9-]+\//.test(prefix), `a prefix starts with a kind, got "${prefix}"`);
    this.#inOrder<readonly StoredRecord[]>(done, (answer) => {
      this.#disk.list(prefix, (listed) => {
        if (!listed.ok) return answer(listed);
        const records = listed.value.filter(({ name }) => !isTemporaryRecord(name));
        inTurn(
          records,
          ({ name, size }, next: Completion<StoredRecord>) => this.#read(name, size, next),
          answer,
        );
      });
    });
  }

  /** Completes after the queued operations. Later calls get `ERR_DWCP_CLOSED`. */
  close(done: Completion<void>): void {
    this.#inOrder<void>(done, (answer) => this.#look(() => answer(succeeded(undefined))));
    this.#isClosed = true;
  }

  #read(name: string, size: number, done: Completion<StoredRecord>): void {
    const key = keyOf(name);
    this.#disk.readAt(name, 0, size, (outcome) => {
      if (!outcome.ok) return done(outcome);
      try {
        done(succeeded({ key, value: decodeRecord(key, outcome.value) }));
      } catch (error) {
        if (!(error instanceof DwcpError)) throw error;
        done(failed(error));
      }
    });
  }

  #steps(work: readonly Step[], done: Completion<void>): void {
    inTurn(
      work,
      (step: Step, next: Completion<void>) => step(next),
      (outcome) => done(outcome.ok ? succeeded(undefined) : outcome),
    );
  }

  #inOrder<T>(done: Completion<T>, work: (answer: Completion<T>) => void): void {
    const isClosed = this.#isClosed;
    this.#queue.push((next) => {
      const answer: Completion<T> = (outcome) => {
        done(outcome);
        next();
      };
      if (!isClosed) return work(answer);
      this.#look(() =>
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
    if (this.#busy) return;
    this.#busy = true;
    this.#next();
  }

  /** Performs an empty read, so that `then` is never called synchronously. */
  #look(then: () => void): void {
    this.#disk.readAt('nothing', 0, 0, then);
  }

  #next(): void {
    const work = this.#queue.shift();
    if (work === undefined) this.#busy = false;
    else work(() => this.#next());
  }
}

function isTemporaryRecord(name: string): boolean {
  return name.endsWith(TEMPORARY_SUFFIX) && name.includes('/');
}

/**
 * The file name for a record's key. A key that ends like a temporary file gets one more "~", so
 * that the startup cleanup does not delete the record.
 */
function fileOf(key: string): string {
  return /\.tmp~+$/.test(key) ? `${key}~` : key;
}

function keyOf(name: string): string {
  return /\.tmp~{2,}$/.test(name) ? name.slice(0, -1) : name;
}

function checkedKey(key: string): string {
  assert(KEY.test(key), `not a record key: "${key}"`);
  return key;
}
