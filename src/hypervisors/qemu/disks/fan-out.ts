/** Runs the same operation on several disks concurrently. */
import { type Completion, type Outcome, succeeded } from '../../../util/errors.ts';

export type DiskWork<T> = (disk: T, done: Completion<void>) => void;

/** Completes with the first failure at once, or with success when the work has ended for all. */
export function forAll<T>(disks: readonly T[], work: DiskWork<T>, done: Completion<void>): void {
  let left = disks.length;
  if (left === 0) return done(succeeded(undefined));
  for (const disk of disks) {
    const ended: Completion<void> = (outcome) => {
      if (left === 0) return;
      left = outcome.ok ? left - 1 : 0;
      if (left === 0) done(outcome);
    };
    work(disk, ended);
  }
}

/** Like `forAll`, but a failure is reported only when the work has ended for all. */
export function forAllSettled<T>(
  disks: readonly T[],
  work: DiskWork<T>,
  done: Completion<void>,
): void {
  let first: Outcome<void> = succeeded(undefined);
  const settle: DiskWork<T> = (disk, settled) => {
    const ended: Completion<void> = (outcome) => {
      if (first.ok) first = outcome;
      settled(succeeded(undefined));
    };
    work(disk, ended);
  };
  forAll(disks, settle, () => done(first));
}
