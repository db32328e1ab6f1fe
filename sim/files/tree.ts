/** The directories of one host, and the journal that decides which of their changes survive. */
import { constants } from 'node:fs';
import type { RandomStream } from '../../src/ports/random.ts';
import { Contents } from './contents.ts';
import { Errno, Unsupported } from './errors.ts';

const NAME_BYTES_MAX = 255;
const JOURNAL_LENGTH_MAX = 10_000;
/** A real host has these, so "no such file" would be a wrong answer. */
const KERNEL_FILE = /^\/(?:dev(?!\/shm)|proc|sys)\/./;

export class Inode {
  readonly ino: number;
  readonly isDirectory: boolean;
  /** Empty for a file. */
  readonly entries: Map<string, Inode> = new Map();
  /** Empty for a directory. */
  readonly contents: Contents = new Contents();
  readonly birthtimeMs: number;
  permissions: number;
  atimeMs: number;
  mtimeMs: number;
  ctimeMs: number;
  uid = 0;
  gid = 0;
  /** The world's time of the oldest change to the contents that is not synced. */
  dirtySinceUs: number | null = null;

  constructor(ino: number, mode: number, wallMs: number) {
    this.ino = ino;
    this.isDirectory = (mode & constants.S_IFDIR) !== 0;
    this.permissions = mode & 0o7777;
    this.birthtimeMs = wallMs;
    this.atimeMs = wallMs;
    this.mtimeMs = wallMs;
    this.ctimeMs = wallMs;
  }
}

/** A name in a directory, and what it names. */
export interface Entry {
  readonly parent: Inode;
  readonly name: string;
  readonly inode: Inode | undefined;
}

/** Where a path leads. `name` is empty for the root, and may be `.` or `..`. */
export interface Place extends Entry {
  /** From the root to `parent`. */
  readonly ancestors: readonly Inode[];
  readonly endsWithSlash: boolean;
}

export class Tree {
  readonly #root: Inode;
  /** The changes that a crash may undo, oldest first, each with the entries that it replaced. */
  #journal: { readonly atUs: number; readonly before: readonly Entry[] }[] = [];

  constructor(root: Inode) {
    this.#root = root;
  }

  /** Follows an absolute path. Only its last name may be missing. */
  locate(path: string): Place {
    const names = path.split('/').filter((name) => name !== '');
    if (KERNEL_FILE.test(path)) throw new Unsupported(`the kernel's files, such as ${path}`);
    const trail = [this.#root];
    let ancestors: readonly Inode[] = [this.#root];
    let inode: Inode | undefined = this.#root;
    for (const name of names) {
      if (inode === undefined) throw new Errno('ENOENT');
      if (!inode.isDirectory) throw new Errno('ENOTDIR');
      if (Buffer.byteLength(name) > NAME_BYTES_MAX) throw new Errno('ENAMETOOLONG');
      ancestors = [...trail];
      if (name === '..' && trail.length > 1) trail.pop();
      inode = isDots(name) ? trail.at(-1) : inode.entries.get(name);
      if (inode !== undefined && !isDots(name)) trail.push(inode);
    }
    const parent = ancestors.at(-1) as Inode;
    const name = names.at(-1) ?? '';
    return { parent, name, inode, ancestors, endsWithSlash: path.endsWith('/') };
  }

  /** Sets or removes entries, as one change that a crash cannot split. */
  change(entries: readonly Entry[], atUs: number): void {
    if (this.#journal.length === JOURNAL_LENGTH_MAX) this.commit();
    this.#journal.push({ atUs, before: entries.map(put) });
  }

  commit(): void {
    this.#journal = [];
  }

  /** Undoes some of the changes after `safeUs`. Those that survive are always the earliest. */
  crash(chance: RandomStream, safeUs: number): void {
    const recent = this.#journal.filter(({ atUs }) => atUs > safeUs);
    this.commit();
    if (recent.length === 0 || chance.below(2) === 1) return;
    for (const { before } of recent.slice(chance.below(recent.length)).reverse()) {
      for (const entry of before) put(entry);
    }
  }

  inodes(): Set<Inode> {
    const found = new Set([this.#root]);
    for (const { entries } of found) for (const inode of entries.values()) found.add(inode);
    return found;
  }
}

export function isDots(name: string): boolean {
  return name === '.' || name === '..';
}

/** Returns the entry that it replaced. */
function put({ parent, name, inode }: Entry): Entry {
  const before = { parent, name, inode: parent.entries.get(name) };
  if (inode === undefined) parent.entries.delete(name);
  else parent.entries.set(name, inode);
  return before;
}
