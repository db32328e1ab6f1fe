/**
 * Upgrades a data directory from a release without the replicated log. It is refused if it has
 * unfinished migrations, which only that release can finish. Its VMs are marked, because the log
 * does not know them yet.
 */
import type { Storage, StoredRecord } from '../../ports/storage.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../util/errors.ts';
import { inTurn } from '../../util/in-turn.ts';

/**
 * The storage key prefixes under which releases without the replicated log recorded unfinished
 * migrations.
 */
const UNSETTLED = ['fence', 'arrival', 'decision', 'claim'];
const NAMED_MAX = 4;

/** The key of the record that marks a VM as predating the replicated log. */
export function unloggedKey(guestName: string): string {
  return `unlogged/${guestName}`;
}

/**
 * Upgrades a data directory that predates the replicated log. This must run before any other read
 * of the directory. If it refuses (`ERR_DWCP_STORAGE`), nothing was changed.
 */
export function upgrade(storage: Storage, dataDir: string, done: Completion<void>): void {
  storage.list('owner/', (owner) => {
    if (!owner.ok) return done(owner);
    if (owner.value.length > 0) return done(succeeded(undefined));
    const list = (kind: string, listed: Completion<readonly StoredRecord[]>): void =>
      storage.list(`${kind}/`, listed);
    inTurn(UNSETTLED, list, (lists) => {
      if (!lists.ok) return done(lists);
      const keys = lists.value.flat().map(({ key }) => key);
      if (keys.length > 0) return done(failed(unsettled(dataDir, keys)));
      noteGuests(storage, done);
    });
  });
}

/**
 * Marks every recorded VM as predating the replicated log. The marks are written before the cluster
 * is bootstrapped, so that after a crash in between this step simply runs again.
 */
function noteGuests(storage: Storage, done: Completion<void>): void {
  storage.list('guest/', (guests) => {
    if (!guests.ok) return done(guests);
    const note = ({ key, value }: StoredRecord, one: Completion<void>): void =>
      storage.put(unloggedKey(key.slice('guest/'.length)), value, one);
    inTurn(guests.value, note, (noted) => done(noted.ok ? succeeded(undefined) : noted));
  });
}

function unsettled(dataDir: string, keys: readonly string[]): DwcpError {
  const named = keys.slice(0, NAMED_MAX).join(', ');
  const more = keys.length > NAMED_MAX ? ` and ${keys.length - NAMED_MAX} more` : '';
  const what = `the data directory ${dataDir} has migrations that an earlier version of dwcp did not finish: ${named}${more}`;
  return new DwcpError('ERR_DWCP_STORAGE', what, {
    hint: 'Nothing was changed. Run that version on all hosts until its migrations have ended, then start this one.',
  });
}
