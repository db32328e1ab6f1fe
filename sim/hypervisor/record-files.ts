/** The drivers' records on a simulated host, and the faults that strike them. */
import type { RecordFiles } from '../../src/ports/storage.ts';
import { assert } from '../../src/util/assert.ts';
import { type Completion, succeeded } from '../../src/util/errors.ts';
import type { SimHost } from '../world/world.ts';

export function dataDirOf({ name }: SimHost): string {
  return `/data/${name}`;
}

const SYNC_US = [100, 5_000] as const;

export class SimRecordFiles implements RecordFiles {
  /** By path. A directory exists while it has a file. */
  readonly texts: Map<string, string> = new Map();
  /** The files whose reads fail with an I/O error, until they are written again. */
  readonly failing: Set<string> = new Set();
  /** Throws to simulate a full disk. */
  beforeWrite: () => void = () => {};
  readonly #unsynced = new Set<string>();
  readonly #host: SimHost | undefined;

  constructor(host?: SimHost) {
    this.#host = host;
  }

  read(path: string): string {
    const text = this.texts.get(path);
    if (text === undefined) throw MISSING;
    if (this.failing.has(path)) throw errno('EIO');
    return text;
  }

  list(directory: string): readonly string[] {
    const names = this.below(directory).flatMap((path) =>
      path.slice(directory.length + 1).split('/', 1),
    );
    return [...new Set(names)];
  }

  write(path: string, text: string, durability?: 'durable'): void {
    // An empty file needs no block.
    if (text !== '') this.beforeWrite();
    this.remove(path);
    this.texts.set(path, text);
    if (durability !== 'durable') this.#unsynced.add(path);
  }

  makeDirectory(): void {}

  rename(from: string, to: string): void {
    this.texts.set(to, this.read(from));
    this.failing.delete(to);
    this.remove(from);
  }

  sync(paths: readonly string[], done: Completion<void>): void {
    const host = this.#host;
    assert(host !== undefined, 'only the files of a host are synced');
    host.after(host.random('record syncs').between(...SYNC_US), 'sync', () => {
      for (const path of paths) this.#unsynced.delete(path);
      done(succeeded(undefined));
    });
  }

  remove(path: string): void {
    for (const paths of [this.texts, this.failing, this.#unsynced]) paths.delete(path);
  }

  below(directory: string): readonly string[] {
    return [...this.texts.keys()].filter((path) => path.startsWith(`${directory}/`));
  }

  removeBelow(directory: string): void {
    for (const path of this.below(directory)) this.remove(path);
  }

  /** A file that was not synced may be missing or empty afterwards. */
  losePower(host: SimHost): void {
    for (const path of this.#unsynced) {
      const fate = host.random('unsynced records').below(4);
      if (fate === 0) this.remove(path);
      if (fate === 1) this.texts.set(path, '');
    }
    this.#unsynced.clear();
  }
}

function errno(code: string): Error {
  return Object.assign(new Error(code), { code });
}

/** Made once, because agents poll for records that are usually absent. */
const MISSING = errno('ENOENT');
