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

/** A copy of what the host knew of its cluster, in which its running VMs got their epochs. */
export const FORMER_CLUSTER_KEY = 'owner/former-cluster';

export function forgetCluster(disk: Disk, rejoinKey: string, done: Completion<void>): void {
  const storage = new DiskStorage(disk);
  const mark = (next: Completion<unknown>): void =>
    storage.put(rejoinKey, new TextEncoder().encode('{}'), next);
  // A damaged record may be the very reason for the rejoin.
  const copyCluster = (next: Completion<unknown>): void =>
    storage.list('owner/cluster', (listed) => {
      const [known] = listed.ok ? listed.value : [];
      if (known === undefined) next(succeeded(undefined));
      else storage.put(FORMER_CLUSTER_KEY, known.value, next);
    });
  const moveAside = (prefix: string) => (next: Completion<unknown>) =>
    disk.list(prefix, (listed) => {
      if (!listed.ok) return next(listed);
      inTurn(
        listed.value.filter(({ name }) => name !== rejoinKey && name !== FORMER_CLUSTER_KEY),
        ({ name }, one: Completion<void>) =>
          prefix === 'off/'
            ? disk.remove(name, one)
            : disk.rename(name, FORMER + name.replace('/', '.'), one),
        (moved) => (moved.ok ? disk.syncDir(next) : next(moved)),
      );
    });
  inTurn(
    [mark, copyCluster, ...FORGOTTEN.map(moveAside)],
    (step, next: Completion<unknown>) => step(next),
    (ran) => done(ran.ok ? succeeded(undefined) : ran),
  );
}
