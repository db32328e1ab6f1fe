/** The calls of `NodeDisk` that take several trips through Node's thread pool. */
import * as fs from 'node:fs';
import { join } from 'node:path';
import type { DiskFile } from '../ports/disk.ts';
import { errnoOf } from './storage-error.ts';

export type FsCallback<T> = (error: Error | null, value: T) => void;

export function readFully(
  fd: number,
  offset: number,
  length: number,
  callback: FsCallback<Uint8Array>,
): void {
  const bytes = new Uint8Array(length);
  const next = (at: number): void => {
    if (at === length) return callback(null, bytes);
    fs.read(fd, bytes, at, length - at, offset + at, (error, count) => {
      if (error) return callback(error, bytes);
      if (count === 0) return callback(null, bytes.slice(0, at));
      next(at + count);
    });
  };
  if (length > 0) next(0);
  else process.nextTick(callback, null, bytes);
}

export function writeFully(
  fd: number,
  offset: number,
  bytes: Uint8Array,
  from: number,
  callback: (error: Error | null) => void,
): void {
  fs.write(fd, bytes, from, bytes.length - from, offset + from, (error, count) => {
    if (error || from + count >= bytes.length) return callback(error);
    writeFully(fd, offset, bytes, from + count, callback);
  });
}

/** Makes the parents too. Yields whether anything was missing. */
export function makeDirectory(path: string, callback: FsCallback<boolean>): void {
  fs.mkdir(path, { recursive: true, mode: 0o700 }, (error, createdPath) => {
    if (errnoOf(error) !== 'ENOENT') return callback(error, createdPath !== undefined);
    // The recursive call reports a full disk as ENOENT.
    fs.mkdir(path, 0o700, (failure) => callback(failure, true));
  });
}

export function syncDirectory(path: string, callback: (error: Error | null) => void): void {
  fs.open(path, fs.constants.O_RDONLY, (error, fd) => {
    if (error) return callback(error);
    fs.fsync(fd, (failure) => {
      fs.close(fd, () => {});
      callback(failure);
    });
  });
}

export function listDirectory(
  root: string,
  directory: string,
  callback: (
    error: Error | null,
    files: readonly DiskFile[],
    directories: readonly string[],
  ) => void,
): void {
  fs.readdir(join(root, directory), { withFileTypes: true }, (error, entries) => {
    if (error) return callback(errnoOf(error) === 'ENOENT' ? null : error, [], []);
    const files: DiskFile[] = [];
    const names = entries.filter((entry) => entry.isFile()).map(({ name }) => name);
    const next = (): void => {
      const name = names.pop();
      if (name === undefined) {
        const subdirectories = entries
          .filter((entry) => entry.isDirectory())
          .map((entry) => entry.name);
        return callback(null, files, subdirectories);
      }
      fs.stat(join(root, directory, name), (failure, stats) => {
        if (failure && errnoOf(failure) !== 'ENOENT') return callback(failure, [], []);
        const relativePath = directory === '.' ? name : `${directory}/${name}`;
        if (!failure) files.push({ name: relativePath, size: stats.size });
        next();
      });
    };
    next();
  });
}
