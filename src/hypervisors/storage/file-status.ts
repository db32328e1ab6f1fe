/** What `statx(2)` says of a file. */
import { constants } from 'node:fs';

const NS_PER_SECOND = 1_000_000_000n;

export type FileIdentity = Pick<
  FileStatus,
  'dev' | 'rdev' | 'ino' | 'birthtimeNs' | 'isFile' | 'isBlockDevice' | 'isCharacterDevice'
>;

export class FileStatus {
  readonly dev: bigint;
  readonly rdev: bigint;
  readonly ino: bigint;
  readonly mode: number;
  readonly nlink: number;
  readonly uid: number;
  readonly gid: number;
  readonly size: number;
  readonly blocks: number;
  readonly blksize: number;
  readonly mtimeNs: bigint;
  readonly ctimeNs: bigint;
  /** 0 if the file system does not record it. */
  readonly birthtimeNs: bigint;

  /** `answer` has the numbers of `Status` in `native/disk/file_operations.cc`. */
  constructor(answer: Buffer) {
    const unsigned = (at: number): bigint => answer.readBigUInt64LE(8 * at);
    const time = (at: number): bigint =>
      answer.readBigInt64LE(8 * at) * NS_PER_SECOND + unsigned(at + 1);
    this.dev = unsigned(0);
    this.rdev = unsigned(1);
    this.ino = unsigned(2);
    this.mode = Number(unsigned(3));
    this.nlink = Number(unsigned(4));
    this.uid = Number(unsigned(5));
    this.gid = Number(unsigned(6));
    this.size = Number(unsigned(7));
    this.blocks = Number(unsigned(8));
    this.blksize = Number(unsigned(9));
    this.mtimeNs = time(10);
    this.ctimeNs = time(12);
    this.birthtimeNs = time(14);
  }

  get mtimeMs(): number {
    return toMs(this.mtimeNs);
  }

  get ctimeMs(): number {
    return toMs(this.ctimeNs);
  }

  isFile(): boolean {
    return this.#is(constants.S_IFREG);
  }

  isDirectory(): boolean {
    return this.#is(constants.S_IFDIR);
  }

  isSymbolicLink(): boolean {
    return this.#is(constants.S_IFLNK);
  }

  isBlockDevice(): boolean {
    return this.#is(constants.S_IFBLK);
  }

  isCharacterDevice(): boolean {
    return this.#is(constants.S_IFCHR);
  }

  isFIFO(): boolean {
    return this.#is(constants.S_IFIFO);
  }

  isSocket(): boolean {
    return this.#is(constants.S_IFSOCK);
  }

  #is(type: number): boolean {
    return (this.mode & constants.S_IFMT) === type;
  }
}

/** Rounds as `node:fs` does, because records hold such times and are compared with them. */
function toMs(timeNs: bigint): number {
  return Number(timeNs / NS_PER_SECOND) * 1e3 + Number(timeNs % NS_PER_SECOND) / 1e6;
}
