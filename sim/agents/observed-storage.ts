/**
 * A simulated agent's record store and log. They report each failure to the scenario, whose
 * operator then restarts the agent.
 */

import type { Storage } from '../../src/ports/storage.ts';
import type { OpenRaftLog, RaftLog } from '../../src/protocols/raft/log-storage.ts';
import { openEraDisk } from '../../src/storage/era-disk.ts';
import { openRaftLog } from '../../src/storage/raft-log/open.ts';
import { DiskStorage } from '../../src/storage/records.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../src/util/errors.ts';
import { sha256 } from '../pbft/signing.ts';
import { watchWrites } from '../raft/watch-writes.ts';
import type { SimHost } from '../world/world.ts';

/** A step in the change of one record. */
export interface RecordStep {
  readonly key: string;
  readonly change: 'put' | 'remove';
  readonly stage: 'begun' | 'done' | 'failed';
}

export interface StorageHooks {
  /**
   * Decides whether a single record operation fails on a working disk. The failed operation may
   * still have taken effect.
   */
  readonly fails: () => boolean;
  readonly onError: () => void;
  readonly onStep: (step: RecordStep) => void;
}

export function observedStorage(host: SimHost, { fails, onError, onStep }: StorageHooks): Storage {
  const storage = new DiskStorage(host.disk);
  const reportingErrors =
    <T>(done: Completion<T>): Completion<T> =>
    (outcome) => {
      if (!outcome.ok) onError();
      done(outcome);
    };
  const apply = (
    key: string,
    change: RecordStep['change'],
    work: (done: Completion<void>) => void,
    changed: Completion<void>,
  ): void => {
    const done: Completion<void> = (outcome) => {
      onStep({ key, change, stage: outcome.ok ? 'done' : 'failed' });
      changed(outcome);
    };
    onStep({ key, change, stage: 'begun' });
    if (!fails()) return work(reportingErrors(done));
    host.world.sometimes('one record alone failed');
    const error = new DwcpError('ERR_DWCP_STORAGE', `the record ${key} failed`, { errno: 'EIO' });
    const fail = (): void => reportingErrors(done)(failed(error));
    if (host.random('failed record').below(2) === 0) work(fail);
    else host.after(0, 'failed record', fail);
  };
  return {
    put: (key, value, done) => apply(key, 'put', (next) => storage.put(key, value, next), done),
    remove: (key, done) => apply(key, 'remove', (next) => storage.remove(key, next), done),
    prewrite: (key, value) => storage.prewrite(key, value),
    list: (prefix, done) => storage.list(prefix, reportingErrors(done)),
  };
}

export function observedLogs({ disk }: SimHost, onError: () => void): OpenRaftLog {
  return (era, identity, initialState, done) => {
    const opened: typeof done = (outcome) => {
      if (!outcome.ok) onError();
      done(
        outcome.ok
          ? succeeded({ ...outcome.value, log: observedLog(outcome.value.log, onError) })
          : outcome,
      );
    };
    openEraDisk(disk, era, 'raft', (own) =>
      own.ok ? openRaftLog(own.value, identity, initialState, sha256, opened) : opened(own),
    );
  };
}

/** A replica halts when its log fails. The host goes on without the replica until its restart. */
function observedLog(log: RaftLog, onError: () => void): RaftLog {
  return watchWrites(log, (_, isDurable) => {
    if (!isDurable) onError();
  });
}
