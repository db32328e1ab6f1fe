/**
 * Upgrades the records of a data directory that an older release wrote, as an agent starts on it.
 * The log and its snapshots are not rewritten: see `protocols/ownership/formats.ts`.
 */

import type { Storage, StoredRecord } from '../../ports/storage.ts';
import { FORMAT_4, FORMAT_6 } from '../../protocols/ownership/formats.ts';
import type { PastAgentStart } from '../../protocols/ownership/start-verdict.ts';
import { type Completion, DwcpError } from '../../util/errors.ts';
import { call, callEach, runStepsWithoutClock, type Steps } from '../../util/steps.ts';

/**
 * The storage key prefixes under which releases without the replicated log recorded unfinished
 * migrations.
 */
const UNFINISHED_MIGRATION_PREFIXES = ['fence', 'arrival', 'decision', 'claim'];
const KEYS_IN_ERROR_MAX = 4;

/** The key of the record that marks a VM as predating the replicated log. */
export function predatesLogRecordKey(guestName: string): string {
  return `unlogged/${guestName}`;
}

/**
 * Upgrades a data directory that predates the replicated log, by marking its VMs as unknown to the
 * log. This must run before any other read of the directory. If it has unfinished migrations, which
 * only that release can finish, it is refused (`ERR_DWCP_STORAGE`) and nothing is changed.
 */
export function upgradeDataDirectory(
  storage: Storage,
  dataDir: string,
  done: Completion<void>,
): void {
  runStepsWithoutClock(upgradeSteps(storage, dataDir), done);
}

/**
 * Whether this is the first start after a release that recorded no stops. A VM that has ended since
 * it ran may then have been stopped, so only autostart may start it, as under that release.
 */
export function mayHaveUnrecordedStops(
  bootCount: number,
  starts: readonly PastAgentStart[],
): boolean {
  return bootCount > 1 && !FORMAT_4.isSupportedBy(starts.at(-2)?.nonce ?? '');
}

export function includesEarlierRelease(starts: readonly PastAgentStart[]): boolean {
  return starts.some(({ nonce }) => !FORMAT_6.isSupportedBy(nonce));
}

function* upgradeSteps(storage: Storage, dataDir: string): Steps<void> {
  const list = (kind: string): Steps<readonly StoredRecord[]> =>
    call((done) => storage.list(`${kind}/`, done));
  if ((yield* list('owner')).length > 0) return;
  const keys: string[] = [];
  for (const kind of UNFINISHED_MIGRATION_PREFIXES)
    keys.push(...(yield* list(kind)).map(({ key }) => key));
  if (keys.length > 0) throw unfinishedMigrationsError(dataDir, keys);
  // The marks are written before the cluster is bootstrapped, so after a crash this runs again.
  yield* callEach(yield* list('guest'), ({ key, value }, done) =>
    storage.put(predatesLogRecordKey(key.slice('guest/'.length)), value, done),
  );
}

function unfinishedMigrationsError(dataDir: string, keys: readonly string[]): DwcpError {
  const keyList = keys.slice(0, KEYS_IN_ERROR_MAX).join(', ');
  const omittedKeysSuffix =
    keys.length > KEYS_IN_ERROR_MAX ? ` and ${keys.length - KEYS_IN_ERROR_MAX} more` : '';
  const what = `the data directory ${dataDir} has migrations that a version of dwcp before 0.1.0 did not finish: ${keyList}${omittedKeysSuffix}`;
  return new DwcpError('ERR_DWCP_STORAGE', what, {
    hint: 'Nothing was changed. Run that version on all hosts until its migrations have ended, then start this one.',
  });
}
