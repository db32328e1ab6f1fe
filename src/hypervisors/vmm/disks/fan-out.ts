/** Runs the same operation on several disks concurrently. */
import { type Completion, type Outcome, succeeded } from '../../../util/errors.ts';

export type DiskWork<T> = (disk: T, done: Completion<void>) => void;

/**
 * Runs `work` on all disks concurrently. Completes at the first failure, or when all have
 * succeeded.
 */
export function forAllDisks<T>(
  disks: readonly T[],
  work: DiskWork<T>,
  done: Completion<void>,
): void {
  let pendingCount = disks.length;
  if (pendingCount === 0) return done(succeeded(undefined));
  for (const disk of disks) {
    const onDiskDone: Completion<void> = (outcome) => {
      if (pendingCount === 0) return;
      pendingCount = outcome.ok ? pendingCount - 1 : 0;
      if (pendingCount === 0) done(outcome);
    };
    work(disk, onDiskDone);
  }
}

/** Like `forAllDisks`, but waits for the work on every disk to end before reporting a failure. */
export function forAllDisksSettled<T>(
  disks: readonly T[],
  work: DiskWork<T>,
  done: Completion<void>,
): void {
  let firstFailure: Outcome<void> = succeeded(undefined);
  const settle: DiskWork<T> = (disk, settled) => {
    const onDiskDone: Completion<void> = (outcome) => {
      if (firstFailure.ok) firstFailure = outcome;
      settled(succeeded(undefined));
    };
    work(disk, onDiskDone);
  };
  forAllDisks(disks, settle, () => done(firstFailure));
}
