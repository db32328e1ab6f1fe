/** The operations on a VM's files. They fail as those of `node:fs` do. */

import { constants } from 'node:fs';
import { dirname, isAbsolute } from 'node:path';
import { type OpenFile, openFileFrom, StorageCalls, type StorageLimits } from './calls.ts';
import { isHang } from './failed-reads.ts';
import { type FileIdentity, FileStatus } from './file-status.ts';

export interface FileSystemStatus {
  readonly type: number;
  readonly bsize: number;
  readonly blocks: number;
  readonly bavail: number;
}

/** See `native/disk/written_files.h`. */
export interface ProcessFiles {
  readonly pid: number;
  readonly stat: string;
  /** The target of `/proc/PID/exe`. Empty if that is hidden. */
  readonly binary: string;
  readonly isContained: boolean;
  readonly files: readonly WrittenFile[] | null;
}

export type WrittenFile = Readonly<Record<'fd' | 'target' | 'inode', string>>;

const { O_CREAT, O_EXCL, O_RDONLY, O_WRONLY } = constants;
const READ_PIECE_BYTES = 65_536;
/** For files that are read whole: TPM state, configuration and markers. */
const WHOLE_FILE_BYTES_MAX = 16 * 2 ** 20;

/** Its operations are arrow functions, so that they can be passed as callbacks. */
export class Storage {
  readonly #calls: StorageCalls;

  constructor(limits: StorageLimits) {
    this.#calls = new StorageCalls(limits);
  }

  stat = async (path: string): Promise<FileStatus> =>
    new FileStatus(await this.#onPath('stat', path));

  /** Before NFS tells a file's times, it writes back the file's cache, which may take long. This asks for none. */
  identify = async (path: string): Promise<FileIdentity> =>
    new FileStatus(await this.#onPath('identify', path));

  lstat = async (path: string): Promise<FileStatus> =>
    new FileStatus(await this.#onPath('lstat', path));

  statIfPresent = (path: string): Promise<FileStatus | null> =>
    this.stat(path).catch(nullIfMissing);

  lstatIfPresent = (path: string): Promise<FileStatus | null> =>
    this.lstat(path).catch(nullIfMissing);

  /** False after any error but a hang. */
  exists = async (path: string): Promise<boolean> => {
    try {
      await this.access(path, constants.F_OK);
      return true;
    } catch (error) {
      if (isHang(error)) throw error;
      return false;
    }
  };

  /** The path itself if it exists, or else the nearest directory above it that does. */
  nearestExisting = async (path: string): Promise<string> => {
    const isFound = path === dirname(path) || (await this.exists(path));
    return isFound ? path : await this.nearestExisting(dirname(path));
  };

  access = async (path: string, mode: number): Promise<void> => {
    await this.#onPath('access', path, [mode]);
  };

  /** A network file system answers this from its server, and never from a cache. */
  statfs = async (path: string): Promise<FileSystemStatus> => {
    const [type = 0, bsize = 0, blocks = 0, bavail = 0] = numbersIn(
      await this.#onPath('statfs', path),
    );
    return { type, bsize, blocks, bavail };
  };

  realpath = async (path: string): Promise<string> => String(await this.#onPath('realpath', path));

  readlink = async (path: string): Promise<string> => String(await this.#onPath('readlink', path));

  readdir = async (path: string): Promise<readonly string[]> => {
    const names = String(await this.#onPath('scandir', path)).split('\0');
    return names.slice(0, -1).sort();
  };

  findWrittenFiles = async (skippedPids: readonly number[]): Promise<ProcessFiles[]> => {
    const fields = String(await this.#onPath('findWrittenFiles', '/proc', skippedPids)).split('\0');
    let at = 0;
    const next = (): string => fields[at++] ?? '';
    const processes: ProcessFiles[] = [];
    while (at < fields.length - 1) {
      const process = {
        pid: Number(next()),
        stat: next(),
        binary: next(),
        isContained: next() === '1',
      };
      const length = Number(next());
      const files = Array.from({ length }, () => ({ fd: next(), target: next(), inode: next() }));
      processes.push({ ...process, files: length < 0 ? null : files });
    }
    return processes;
  };

  chmod = async (path: string, mode: number): Promise<void> => {
    await this.#onPath('chmod', path, [mode]);
  };

  lchown = async (path: string, uid: number, gid: number): Promise<void> => {
    await this.#onPath('lchown', path, [uid, gid]);
  };

  truncate = async (path: string, sizeBytes: number): Promise<void> => {
    await this.#onPath('truncate', path, [sizeBytes]);
  };

  mkdir = async (path: string, mode: number): Promise<void> => {
    await this.#onPath('mkdir', path, [mode]);
  };

  rmdir = async (path: string): Promise<void> => {
    await this.#onPath('rmdir', path);
  };

  /** Removes a file or a link, if there is one. */
  remove = async (path: string): Promise<void> => {
    await this.#onPath('unlink', path).catch(nullIfMissing);
  };

  /** Follows no link. */
  removeTree = async (path: string): Promise<void> => {
    if (!(await this.lstatIfPresent(path))?.isDirectory()) return this.remove(path);
    for (const name of await this.readdir(path)) await this.removeTree(`${path}/${name}`);
    await this.rmdir(path);
  };

  rename = async (from: string, to: string): Promise<void> => {
    await this.#calls.run({ operation: 'rename', path: absolute(from), text: to });
  };

  link = async (existing: string, path: string): Promise<void> => {
    await this.#calls.run({ operation: 'link', path: absolute(existing), text: path });
  };

  symlink = async (target: string, path: string): Promise<void> => {
    await this.#calls.run({ operation: 'symlink', path: absolute(path), text: target });
  };

  readFile = (path: string): Promise<Buffer> => {
    return this.withOpen(this.open(path), async (file) => {
      const pieces: Buffer[] = [];
      for (let offset = 0; offset <= WHOLE_FILE_BYTES_MAX; ) {
        const piece = await this.read(file, offset, READ_PIECE_BYTES);
        if (piece.length === 0) return Buffer.concat(pieces);
        pieces.push(piece);
        offset += piece.length;
      }
      throw Object.assign(new Error(`${path} is too large`), { code: 'EFBIG', path });
    });
  };

  /** At most `sizeBytes` from the start of a file or device. */
  readHead = (path: string, sizeBytes: number): Promise<Buffer> =>
    this.withOpen(this.open(path), (file) => this.read(file, 0, sizeBytes));

  /** Fails if the path exists, even as a link. */
  createFile = (path: string, content: string | Buffer, mode = 0o666): Promise<void> =>
    this.withOpen(this.open(path, O_WRONLY | O_CREAT | O_EXCL, mode), (file) =>
      this.write(file, content),
    );

  /** Makes a file or a directory durable. */
  syncPath = (path: string): Promise<void> => this.withOpen(this.open(path), this.fsync);

  open = async (path: string, flags: number = O_RDONLY, mode = 0o666): Promise<OpenFile> =>
    openFileFrom(
      path,
      await this.#calls.run({ operation: 'open', path: absolute(path), numbers: [flags, mode] }),
    );

  close = async (file: OpenFile): Promise<void> => {
    await this.#onFile('close', file);
  };

  fstat = async (file: OpenFile): Promise<FileStatus> =>
    new FileStatus(await this.#onFile('fstat', file));

  /** One read, which may return less. Its memory suits `O_DIRECT`. */
  read = (file: OpenFile, offset: number, sizeBytes: number): Promise<Buffer<ArrayBuffer>> =>
    this.#onFile('read', file, [offset, sizeBytes]);

  write = async (file: OpenFile, content: string | Buffer): Promise<void> => {
    await this.#onFile('write', file, [], content);
  };

  fsync = async (file: OpenFile): Promise<void> => {
    await this.#onFile('fsync', file);
  };

  fdatasync = async (file: OpenFile): Promise<void> => {
    await this.#onFile('fdatasync', file);
  };

  ftruncate = async (file: OpenFile, sizeBytes: number): Promise<void> => {
    await this.#onFile('ftruncate', file, [sizeBytes]);
  };

  fchmod = async (file: OpenFile, mode: number): Promise<void> => {
    await this.#onFile('fchmod', file, [mode]);
  };

  fchown = async (file: OpenFile, uid: number, gid: number): Promise<void> => {
    await this.#onFile('fchown', file, [uid, gid]);
  };

  /** The size of a file or a device, and whether a process holds a lock there, as every QEMU does on its images. */
  sizeAndLock = async (
    file: OpenFile,
  ): Promise<{ readonly sizeBytes: number; readonly isLocked: boolean }> => {
    const [sizeBytes = 0, isLocked] = numbersIn(await this.#onFile('sizeAndLock', file));
    return { sizeBytes, isLocked: isLocked === 1 };
  };

  /** The end of the hole at `offset`, or `offset` if there is none. */
  skipHole = async (file: OpenFile, offset: number): Promise<number> =>
    numbersIn(await this.#onFile('skipHole', file, [offset]))[0] ?? offset;

  /** The SHA-256 of `prefix` and of `sampleBytes` at each offset, or up to the end of the file. */
  hashSamples = (
    file: OpenFile,
    prefix: string,
    offsets: readonly number[],
    sampleBytes: number,
  ): Promise<Buffer> => this.#onFile('hashSamples', file, [sampleBytes, ...offsets], prefix);

  async withOpen<T>(opening: Promise<OpenFile>, work: (file: OpenFile) => Promise<T>): Promise<T> {
    const file = await opening;
    return work(file).finally(() => this.close(file));
  }

  async #onPath(operation: string, path: string, numbers: readonly number[] = []): Promise<Buffer> {
    return (await this.#calls.run({ operation, path: absolute(path), numbers })).bytes;
  }

  async #onFile(
    operation: string,
    file: OpenFile,
    numbers: readonly number[] = [],
    text: string | Buffer = '',
  ): Promise<Buffer<ArrayBuffer>> {
    return (await this.#calls.run({ operation, path: file.path, file, numbers, text })).bytes;
  }
}

function nullIfMissing(error: NodeJS.ErrnoException): null {
  if (error.code === 'ENOENT' || error.code === 'ENOTDIR') return null;
  throw error;
}

/** Unlike `resolve`, it leaves `..` to the kernel, which follows links first. An empty path names nothing. */
function absolute(path: string): string {
  return path === '' || isAbsolute(path) ? path : `${process.cwd()}/${path}`;
}

function numbersIn(answer: Buffer): readonly number[] {
  return Array.from({ length: answer.length / 8 }, (_, at) =>
    Number(answer.readBigInt64LE(8 * at)),
  );
}
