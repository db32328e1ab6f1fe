import type { Disk } from '../../ports/disk.ts';
import { type Completion, failed } from '../../util/errors.ts';
import { withFileAndOffset } from './log-error.ts';
import { TEMPORARY_SUFFIX } from './names.ts';
import { runInSequence, type Step } from './steps.ts';

/** Creates a file atomically: after a crash the file is complete or absent. */
export function createDurably(
  disk: Disk,
  name: string,
  bytes: Uint8Array,
  done: Completion<void>,
): void {
  const temporary = `${name}${TEMPORARY_SUFFIX}`;
  const work: readonly Step[] = [
    // Remove any temporary file left by an earlier attempt, whose tail would otherwise survive.
    (next) => disk.remove(temporary, next),
    (next) => disk.writeAt(temporary, 0, bytes, next),
    (next) => disk.fdatasync(temporary, next),
    (next) => disk.rename(temporary, name, next),
    (next) => disk.syncDir(next),
  ];
  runInSequence(work, (outcome) =>
    done(outcome.ok ? outcome : failed(withFileAndOffset(name, 0, outcome.error))),
  );
}
