import type { Disk } from '../../ports/disk.ts';
import { call, type Steps } from '../../util/steps.ts';
import { locateErrors } from './log-error.ts';
import { TEMPORARY_SUFFIX } from './names.ts';

/** Creates a file atomically: after a crash the file is complete or absent. */
export function createDurably(disk: Disk, name: string, bytes: Uint8Array): Steps<void> {
  return locateErrors(name, 0, writeAndRename(disk, name, bytes));
}

function* writeAndRename(disk: Disk, name: string, bytes: Uint8Array): Steps<void> {
  const temporary = `${name}${TEMPORARY_SUFFIX}`;
  // Remove any temporary file left by an earlier attempt, whose tail would otherwise survive.
  yield* call((done) => disk.remove(temporary, done));
  yield* call((done) => disk.writeAt(temporary, 0, bytes, done));
  yield* call((done) => disk.fdatasync(temporary, done));
  yield* renameDurably(disk, temporary, name);
}

export function* renameDurably(disk: Disk, from: string, to: string): Steps<void> {
  yield* call((done) => disk.rename(from, to, done));
  yield* call((done) => disk.syncDir(done));
}
