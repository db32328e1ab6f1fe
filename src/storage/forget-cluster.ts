/**
 * Prepares the data directory of a stopped agent for rejoining its cluster as a new host. The
 * records of its VMs and their disks stay. If this is interrupted, it can be repeated.
 */

import type { Disk, DiskFile } from '../ports/disk.ts';
import type { StoredRecord } from '../ports/storage.ts';
import type { Completion } from '../util/errors.ts';
import { call, runStepsWithoutClock, type Steps, tryCall } from '../util/steps.ts';
import { DiskStorage } from './records.ts';

/**
 * The directory's id goes first. Without it the cluster refuses this host's vote, so a half-moved
 * log is never used.
 */
const CLUSTER_FILE_PREFIXES = [
  'owner/directory',
  'owner/',
  'era/',
  'off/',
  'raft/',
  'pbft/',
  'log/',
];
/** The files are kept here until the next time, in case they were the cluster's last log. */
const FORMER_CLUSTER_DIRECTORY = 'former/';

/** A copy of what the host knew of its cluster, in which its running VMs got their epochs. */
export const FORMER_CLUSTER_KEY = 'owner/former-cluster';

export function forgetCluster(disk: Disk, rejoinMarkerKey: string, done: Completion<void>): void {
  runStepsWithoutClock(archiveClusterFiles(disk, rejoinMarkerKey), done);
}

function* archiveClusterFiles(disk: Disk, rejoinMarkerKey: string): Steps<void> {
  const storage = new DiskStorage(disk);
  yield* call((done) => storage.put(rejoinMarkerKey, new TextEncoder().encode('{}'), done));
  // A damaged record may be the very reason for the rejoin.
  const listing = yield* tryCall<readonly StoredRecord[]>((done) =>
    storage.list('owner/cluster', done),
  );
  const [clusterRecord] = listing.ok ? listing.value : [];
  if (clusterRecord !== undefined)
    yield* call((done) => storage.put(FORMER_CLUSTER_KEY, clusterRecord.value, done));
  for (const prefix of CLUSTER_FILE_PREFIXES) {
    for (const { name } of yield* call<readonly DiskFile[]>((done) => disk.list(prefix, done))) {
      if (name === rejoinMarkerKey || name === FORMER_CLUSTER_KEY) continue;
      if (prefix === 'off/') yield* call((done) => disk.remove(name, done));
      else
        yield* call((done) =>
          disk.rename(name, FORMER_CLUSTER_DIRECTORY + name.replace('/', '.'), done),
        );
    }
    yield* call((done) => disk.syncDir(done));
  }
}
