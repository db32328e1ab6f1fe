/** The operations on a VM's files, as sequences of system calls. They fail as those of `node:fs` do. */

import { constants } from 'node:fs';
import { dirname, isAbsolute } from 'node:path';
import { type OpenFile, openFileFrom, type StorageAnswer, type StorageRequest } from './calls.ts';
import { isHang } from './failed-reads.ts';
import { type FileIdentity, FileStatus } from './file-status.ts';

export type Operation<T> = Generator<StorageRequest, T, StorageAnswer>;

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
  readonly isContained: boolean;
  readonly files: readonly WrittenFile[] | null;
}

export type WrittenFile = Readonly<Record<'fd' | 'target' | 'inode', string>>;

const { O_CREAT, O_EXCL, O_RDONLY, O_WRONLY } = constants;
const READ_PIECE_BYTES = 65_536;
/** For files that are read whole: TPM state, configuration and markers. */
const WHOLE_FILE_BYTES_MAX = 16 * 2 ** 20;

export function* stat(path: string): Operation<FileStatus> {
  return new FileStatus(yield* onPath('stat', path));
}

/** Before NFS tells a file's times, it writes back the file's cache, which may take long. This asks for none. */
export function* identify(path: string): Operation<FileIdentity> {
  return new FileStatus(yield* onPath('identify', path));
}

export function* lstat(path: string): Operation<FileStatus> {
  return new FileStatus(yield* onPath('lstat', path));
}

export function statIfPresent(path: string): Operation<FileStatus | null> {
  return nullIfMissing(stat(path));
}

export function lstatIfPresent(path: string): Operation<FileStatus | null> {
  return nullIfMissing(lstat(path));
}

/** False after any error but a hang. */
export function* exists(path: string): Operation<boolean> {
  try {
    yield* access(path, constants.F_OK);
    return true;
  } catch (error) {
    if (isHang(error)) throw error;
    return false;
  }
}

/** The path itself if it exists, or else the nearest directory above it that does. */
export function* nearestExisting(path: string): Operation<string> {
  const isFound = path === dirname(path) || (yield* exists(path));
  return isFound ? path : yield* nearestExisting(dirname(path));
}

export function* access(path: string, mode: number): Operation<void> {
  yield* onPath('access', path, [mode]);
}

/** A network file system answers this from its server, and never from a cache. */
export function* statfs(path: string): Operation<FileSystemStatus> {
  const [type = 0, bsize = 0, blocks = 0, bavail = 0] = numbersIn(yield* onPath('statfs', path));
  return { type, bsize, blocks, bavail };
}

export function* realpath(path: string): Operation<string> {
  return String(yield* onPath('realpath', path));
}

export function* readlink(path: string): Operation<string> {
  return String(yield* onPath('readlink', path));
}

export function* readdir(path: string): Operation<readonly string[]> {
  const names = String(yield* onPath('scandir', path)).split('\0');
  return names.slice(0, -1).sort();
}

export function* findWrittenFiles(skippedPids: readonly number[]): Operation<ProcessFiles[]> {
  const fields = String(yield* onPath('findWrittenFiles', '/proc', skippedPids)).split('\0');
  let at = 0;
  const next = (): string => fields[at++] ?? '';
  const processes: ProcessFiles[] = [];
  while (at < fields.length - 1) {
    const process = { pid: Number(next()), stat: next(), isContained: next() === '1' };
    const length = Number(next());
    const files = Array.from({ length }, () => ({ fd: next(), target: next(), inode: next() }));
    processes.push({ ...process, files: length < 0 ? null : files });
  }
  return processes;
}

export function* chmod(path: string, mode: number): Operation<void> {
  yield* onPath('chmod', path, [mode]);
}

export function* lchown(path: string, uid: number, gid: number): Operation<void> {
  yield* onPath('lchown', path, [uid, gid]);
}

export function* truncate(path: string, sizeBytes: number): Operation<void> {
  yield* onPath('truncate', path, [sizeBytes]);
}

export function* mkdir(path: string, mode: number): Operation<void> {
  yield* onPath('mkdir', path, [mode]);
}

export function* rmdir(path: string): Operation<void> {
  yield* onPath('rmdir', path);
}

/** Removes a file or a link, if there is one. */
export function* remove(path: string): Operation<void> {
  yield* nullIfMissing(onPath('unlink', path));
}

/** Follows no link. */
export function* removeTree(path: string): Operation<void> {
  if (!(yield* lstatIfPresent(path))?.isDirectory()) return yield* remove(path);
  for (const name of yield* readdir(path)) yield* removeTree(`${path}/${name}`);
  yield* rmdir(path);
}

export function* rename(from: string, to: string): Operation<void> {
  yield { operation: 'rename', path: absolute(from), text: to };
}

export function* link(existing: string, path: string): Operation<void> {
  yield { operation: 'link', path: absolute(existing), text: path };
}

export function* symlink(target: string, path: string): Operation<void> {
  yield { operation: 'symlink', path: absolute(path), text: target };
}

export function readFile(path: string): Operation<Buffer> {
  return withOpen(open(path), function* (file) {
    const pieces: Buffer[] = [];
    for (let offset = 0; offset <= WHOLE_FILE_BYTES_MAX; ) {
      const piece = yield* read(file, offset, READ_PIECE_BYTES);
      if (piece.length === 0) return Buffer.concat(pieces);
      pieces.push(piece);
      offset += piece.length;
    }
    throw Object.assign(new Error(`${path} is too large`), { code: 'EFBIG', path });
  });
}

/** At most `sizeBytes` from the start of a file or device. */
export function readHead(path: string, sizeBytes: number): Operation<Buffer> {
  return withOpen(open(path), (file) => read(file, 0, sizeBytes));
}

/** Fails if the path exists, even as a link. */
export function createFile(path: string, content: string | Buffer, mode = 0o666): Operation<void> {
  return withOpen(open(path, O_WRONLY | O_CREAT | O_EXCL, mode), (file) => write(file, content));
}

/** Makes a file or a directory durable. */
export function syncPath(path: string): Operation<void> {
  return withOpen(open(path), fsync);
}

export function* open(path: string, flags: number = O_RDONLY, mode = 0o666): Operation<OpenFile> {
  return openFileFrom(
    path,
    yield { operation: 'open', path: absolute(path), numbers: [flags, mode] },
  );
}

export function* close(file: OpenFile): Operation<void> {
  yield* onFile('close', file);
}

export function* fstat(file: OpenFile): Operation<FileStatus> {
  return new FileStatus(yield* onFile('fstat', file));
}

/** One read, which may return less. Its memory suits `O_DIRECT`. */
export function read(
  file: OpenFile,
  offset: number,
  sizeBytes: number,
): Operation<Buffer<ArrayBuffer>> {
  return onFile('read', file, [offset, sizeBytes]);
}

export function* write(file: OpenFile, content: string | Buffer): Operation<void> {
  yield* onFile('write', file, [], content);
}

export function* fsync(file: OpenFile): Operation<void> {
  yield* onFile('fsync', file);
}

export function* fdatasync(file: OpenFile): Operation<void> {
  yield* onFile('fdatasync', file);
}

export function* ftruncate(file: OpenFile, sizeBytes: number): Operation<void> {
  yield* onFile('ftruncate', file, [sizeBytes]);
}

export function* fchmod(file: OpenFile, mode: number): Operation<void> {
  yield* onFile('fchmod', file, [mode]);
}

export function* fchown(file: OpenFile, uid: number, gid: number): Operation<void> {
  yield* onFile('fchown', file, [uid, gid]);
}

/** The size of a file or a device, and whether a process holds a lock there, as every QEMU does on its images. */
export function* sizeAndLock(
  file: OpenFile,
): Operation<{ readonly sizeBytes: number; readonly isLocked: boolean }> {
  const [sizeBytes = 0, isLocked] = numbersIn(yield* onFile('sizeAndLock', file));
  return { sizeBytes, isLocked: isLocked === 1 };
}

/** The end of the hole at `offset`, or `offset` if there is none. */
export function* skipHole(file: OpenFile, offset: number): Operation<number> {
  return numbersIn(yield* onFile('skipHole', file, [offset]))[0] ?? offset;
}

/** The SHA-256 of `prefix` and of `sampleBytes` at each offset, or up to the end of the file. */
export function hashSamples(
  file: OpenFile,
  prefix: string,
  offsets: readonly number[],
  sampleBytes: number,
): Operation<Buffer> {
  return onFile('hashSamples', file, [sampleBytes, ...offsets], prefix);
}

function* withOpen<T>(
  opening: Operation<OpenFile>,
  work: (file: OpenFile) => Operation<T>,
): Operation<T> {
  const file = yield* opening;
  try {
    return yield* work(file);
  } finally {
    yield* close(file);
  }
}

function* nullIfMissing<T>(operation: Operation<T>): Operation<T | null> {
  try {
    return yield* operation;
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    if (code === 'ENOENT' || code === 'ENOTDIR') return null;
    throw error;
  }
}

function* onPath(
  operation: string,
  path: string,
  numbers: readonly number[] = [],
): Operation<Buffer> {
  return (yield { operation, path: absolute(path), numbers }).bytes;
}

function* onFile(
  operation: string,
  file: OpenFile,
  numbers: readonly number[] = [],
  text: string | Buffer = '',
): Operation<Buffer<ArrayBuffer>> {
  return (yield { operation, path: file.path, file, numbers, text }).bytes;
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
