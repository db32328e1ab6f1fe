/** Linux's system calls on one host's files, as root sees them. Each is atomic and takes no time. */
import { constants } from 'node:fs';
import { posix } from 'node:path';
import type { SimHost } from '../world/world.ts';
import { Errno } from './errors.ts';
import { type Inode, isDots, type Place } from './tree.ts';
import { Volume } from './volume.ts';

const { O_APPEND, O_CREAT, O_DIRECTORY, O_DSYNC, O_EXCL, O_RDWR, O_TRUNC, O_WRONLY } = constants;

/** Far above real descriptors, so that neither kind is ever taken for the other. */
export const FIRST_FD = 1_000_000_000;
const OPEN_FILES_MAX = 65_536;
const UMASK = 0o022;

interface OpenFile {
  readonly inode: Inode;
  readonly flags: number;
  /** A crash of the host does not close the test's files. */
  readonly isOfTest: boolean;
  position: number;
}

export class Kernel {
  readonly volume: Volume;
  readonly host: SimHost;
  readonly #cwd: string;
  readonly #open = new Map<number, OpenFile>();
  #nextFd = FIRST_FD;

  constructor(host: SimHost, cwd: string) {
    this.host = host;
    this.#cwd = cwd;
    this.volume = new Volume(host, () => [...this.#open.values()].map(({ inode }) => inode));
    host.whenCrashed((how) => {
      for (const [fd, { isOfTest }] of this.#open) if (!isOfTest) this.#open.delete(fd);
      if (how === 'crash') this.volume.crash();
    });
  }

  absolute(path: string): string {
    return posix.resolve(this.#cwd, path);
  }

  inodeAt(path: string): Inode {
    return existing(this.#locate(path));
  }

  inodeOf(fd: number): Inode {
    return this.#file(fd).inode;
  }

  open(path: string, flags: number, mode: number): number {
    if (this.#open.size >= OPEN_FILES_MAX) throw new Errno('EMFILE');
    const place = this.#locate(path);
    const has = (flag: number): boolean => (flags & flag) !== 0;
    if (has(O_CREAT) && place.endsWithSlash && hasName(place)) throw new Errno('EISDIR');
    if (has(O_CREAT) && has(O_EXCL) && place.inode !== undefined) throw new Errno('EEXIST');
    const isNew = has(O_CREAT) && place.inode === undefined;
    const inode = isNew ? this.volume.create(place, mode & 0o7777 & ~UMASK) : existing(place);
    if (has(O_DIRECTORY) && !inode.isDirectory) throw new Errno('ENOTDIR');
    if (has(O_WRONLY | O_RDWR | O_CREAT | O_TRUNC) && inode.isDirectory) throw new Errno('EISDIR');
    if (has(O_TRUNC)) this.volume.truncate(inode, 0);
    this.#open.set(this.#nextFd, { inode, flags, position: 0, isOfTest: this.volume.isUsedByTest });
    return this.#nextFd++;
  }

  close(fd: number): void {
    if (!this.#open.delete(fd)) throw new Errno('EBADF');
  }

  /** With `position` null, it reads at the descriptor's position and advances that. */
  read(fd: number, into: Uint8Array, position: number | null): number {
    const file = this.#readable(fd);
    const length = file.inode.contents.read(position ?? file.position, into);
    if (position === null) file.position += length;
    return length;
  }

  bytesLeft(fd: number): number {
    const { inode, position } = this.#readable(fd);
    return Math.max(0, inode.contents.size - position);
  }

  write(fd: number, bytes: Uint8Array, position: number | null): number {
    const file = this.#file(fd);
    const { inode, flags } = file;
    if (!isWritable(file)) throw new Errno('EBADF');
    if (bytes.length === 0) return 0;
    const at = (flags & O_APPEND) === 0 ? (position ?? file.position) : inode.contents.size;
    this.volume.write(inode, at, bytes);
    if (position === null) file.position = at + bytes.length;
    // O_SYNC includes this bit.
    if ((flags & O_DSYNC) !== 0) this.volume.sync(inode);
    return bytes.length;
  }

  truncate(fd: number, size: number): void {
    const file = this.#file(fd);
    if (!isWritable(file)) throw new Errno('EINVAL');
    this.volume.truncate(file.inode, size);
  }

  mkdir(path: string, mode: number): void {
    const place = this.#locate(path);
    if (place.inode !== undefined) throw new Errno('EEXIST');
    this.volume.create(place, constants.S_IFDIR | (mode & 0o1777 & ~UMASK));
  }

  /** Sorted by their bytes, as libuv does. */
  entries(path: string): [name: string, inode: Inode][] {
    const { isDirectory, entries } = this.inodeAt(path);
    if (!isDirectory) throw new Errno('ENOTDIR');
    return [...entries].sort(([a], [b]) => Buffer.compare(Buffer.from(a), Buffer.from(b)));
  }

  unlink(path: string): void {
    const place = this.#locate(path);
    if (existing(place).isDirectory) throw new Errno('EISDIR');
    this.volume.change([{ ...place, inode: undefined }]);
  }

  rmdir(path: string): void {
    const place = this.#locate(path);
    const { isDirectory, entries } = existing(place);
    if (!isDirectory) throw new Errno('ENOTDIR');
    if (place.name === '') throw new Errno('EBUSY');
    if (place.name === '.') throw new Errno('EINVAL');
    if (entries.size > 0) throw new Errno('ENOTEMPTY');
    this.volume.change([{ ...place, inode: undefined }]);
  }

  rename(fromPath: string, toPath: string): void {
    const from = this.#locate(fromPath);
    const to = this.#locate(toPath);
    if (!hasName(from) || !hasName(to)) throw new Errno('EBUSY');
    const inode = existing(from);
    if (to.endsWithSlash && !inode.isDirectory) throw new Errno('ENOTDIR');
    if (to.ancestors.includes(inode)) throw new Errno('EINVAL');
    if (to.inode === inode) return;
    if (to.inode !== undefined) {
      if (from.ancestors.includes(to.inode)) throw new Errno('ENOTEMPTY');
      if (inode.isDirectory && !to.inode.isDirectory) throw new Errno('ENOTDIR');
      if (!inode.isDirectory && to.inode.isDirectory) throw new Errno('EISDIR');
      if (to.inode.entries.size > 0) throw new Errno('ENOTEMPTY');
    }
    this.volume.change([
      { ...from, inode: undefined },
      { ...to, inode },
    ]);
  }

  #locate(path: string): Place {
    if (path === '') throw new Errno('ENOENT');
    return this.volume.tree.locate(path.startsWith('/') ? path : `${this.#cwd}/${path}`);
  }

  #file(fd: number): OpenFile {
    const file = this.#open.get(fd);
    if (file === undefined) throw new Errno('EBADF');
    return file;
  }

  #readable(fd: number): OpenFile {
    const file = this.#file(fd);
    if ((file.flags & O_WRONLY) !== 0) throw new Errno('EBADF');
    if (file.inode.isDirectory) throw new Errno('EISDIR');
    return file;
  }
}

function existing({ inode, endsWithSlash }: Place): Inode {
  if (inode === undefined) throw new Errno('ENOENT');
  if (endsWithSlash && !inode.isDirectory) throw new Errno('ENOTDIR');
  return inode;
}

function hasName({ name }: Place): boolean {
  return name !== '' && !isDots(name);
}

function isWritable({ flags }: OpenFile): boolean {
  return (flags & (O_WRONLY | O_RDWR)) !== 0;
}
