/**
 * Gives each era its own log files. An era is a numbered period with one consensus engine and one
 * log. The first era uses the directory `raft/` or `pbft/`. Later eras share `log/`: in era 3,
 * `raft/NAME` is stored as `log/3.raft.NAME`.
 */

import type { Disk, DiskFile } from '../ports/disk.ts';
import type { EngineName } from '../ports/ownership/types.ts';
import { type Completion, DwcpError, failed, succeeded } from '../util/errors.ts';
import { shell } from '../util/shell.ts';
import { call, callEach, runStepsWithoutClock, type Steps } from '../util/steps.ts';

const ERA_LOG_DIRECTORY = 'log/';

/**
 * Opens the files of one era (a period with one consensus engine and one log), and removes older
 * eras' logs. It keeps the first era's log, and the preceding era's, which may still be written to.
 */
export function openEraDisk(
  disk: Disk,
  era: number,
  engine: EngineName,
  done: Completion<Disk>,
): void {
  if (era === 1) return openFirstEraDisk(disk, engine, done);
  runStepsWithoutClock(openLaterEraDisk(disk, era), done);
}

function* openLaterEraDisk(disk: Disk, era: number): Steps<Disk> {
  const files = yield* call<readonly DiskFile[]>((done) => disk.list(ERA_LOG_DIRECTORY, done));
  const obsoleteFiles = files.filter(
    ({ name }) => Number.parseInt(name.slice(ERA_LOG_DIRECTORY.length), 10) < era - 1,
  );
  yield* callEach(obsoleteFiles, ({ name }, done) => disk.remove(name, done));
  return prefixedDisk(disk, `${ERA_LOG_DIRECTORY}${era}.`);
}

function prefixedDisk(disk: Disk, prefix: string): Disk {
  const toStoredName = (name: string): string => prefix + name.replace('/', '.');
  const toUnprefixedFile = ({ name, size }: DiskFile): DiskFile => ({
    name: name.slice(prefix.length).replace('.', '/'),
    size,
  });
  return {
    readAt: (name, offset, length, done) => disk.readAt(toStoredName(name), offset, length, done),
    writeAt: (name, offset, bytes, done) => disk.writeAt(toStoredName(name), offset, bytes, done),
    truncate: (name, length, done) => disk.truncate(toStoredName(name), length, done),
    fdatasync: (name, done) => disk.fdatasync(toStoredName(name), done),
    rename: (from, to, done) => disk.rename(toStoredName(from), toStoredName(to), done),
    remove: (name, done) => disk.remove(toStoredName(name), done),
    syncDir: (done) => disk.syncDir(done),
    list: (start, done) =>
      disk.list(toStoredName(start), (listing) =>
        done(listing.ok ? succeeded(listing.value.map(toUnprefixedFile)) : listing),
      ),
  };
}

/**
 * Opens the cluster's first log. Refuses a data directory that was bootstrapped with the other
 * consensus engine, because the host would start with an empty log and know no VM.
 */
function openFirstEraDisk(disk: Disk, engine: EngineName, done: Completion<Disk>): void {
  const otherEngine = engine === 'raft' ? 'pbft' : 'raft';
  disk.list(`${otherEngine}/`, (listing) => {
    if (!listing.ok) return done(listing);
    if (listing.value.length === 0) return done(succeeded(disk));
    const what = `the agent cannot start: this data directory was created for a cluster with consensus "${otherEngine}", but the configuration selects the consensus protocol "${engine}"`;
    const hint = `Set group.consensus to ${otherEngine}. To switch a running cluster, use: ${shell`dwcp group consensus ${engine}`}`;
    done(failed(new DwcpError('ERR_DWCP_CONFIG', what, { hint })));
  });
}
