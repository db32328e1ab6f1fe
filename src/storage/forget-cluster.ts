/**
 * Prepares the data directory of a stopped agent for rejoining its cluster as a new host. The
 * records of its VMs and their disks stay. If this is interrupted, it can be repeated.
 */
import type { Disk } from '../ports/disk.ts';
import { type Completion, succeeded } from '../util/errors.ts';
import { inTurn } from '../util/in-turn.ts';
import { DiskStorage } from './records.ts';

/**
 * The directory's id goes first. Without it the cluster refuses this host's vote, so a half-moved
 * log is never used.
 */
const FORGOTTEN = ['owner/directory', 'owner/', 'era/', 'off/', 'raft/', 'pbft/', 'log/'];
/** The files are kept here until the next time, in case they were the cluster's last log. */
const FORMER = 'former/';

export function forgetCluster(disk: Disk, rejoinKey: string, done: Completion<void>): void {
  const mark = (next: Completion<unknown>): void =>
    new DiskStorage(disk).put(rejoinKey, new TextEncoder().encode('{}'), next);
  const moveAside = (prefix: string) => (next: Completion<unknown>) =>
    disk.list(prefix, (listed) => {
      if (!listed.ok) return next(listed);
      inTurn(
        listed.value.filter(({ name }) => name !== rejoinKey),
        ({ name }, one: Completion<void>) =>
          prefix === 'off/'
            ? disk.remove(name, one)
            : disk.rename(name, FORMER + name.replace('/', '.'), one),
        (moved) => (moved.ok ? disk.syncDir(next) : next(moved)),
      );
    });
  inTurn(
    [mark, ...FORGOTTEN.map(moveAside)],
    (step, next: Completion<unknown>) => step(next),
    (ran) => done(ran.ok ? succeeded(undefined) : ran),
  );
}
