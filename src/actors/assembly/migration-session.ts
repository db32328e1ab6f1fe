/** Starts a migration for the public API, and wraps it in a `MigrationSession`. */
import type { Observable } from 'rxjs';
import type { MigrationSession } from '../../api/node.ts';
import type { MigrateOptions, MigrationProgress, MigrationReceipt } from '../../api.ts';
import { DwcpError } from '../../util/errors.ts';
import {
  type CallOptions,
  onAbortOrTimeout,
  validateAbortSignal,
} from '../../util/pending-calls.ts';
import { newMigrationIds } from '../ids.ts';
import { validateGuestName, validateMigrateOptions } from '../options/accept.ts';
import type { NodeActors } from './node-actors.ts';

export function startMigration(
  { view, actor, calls, random }: NodeActors,
  guestName: string,
  { signal, timeoutMs, ...options }: MigrateOptions & CallOptions,
): MigrationSession {
  const ids = newMigrationIds(random);
  const { migrationId } = ids;
  const progress$: Observable<MigrationProgress> = view.progressOf(migrationId).asObservable();
  const cancel = (): void => {
    calls.ask(actor, (done) => ({ type: 'cancel', migrationId, done })).catch(() => {});
  };
  const cutover = (): Promise<void> =>
    calls.ask(actor, (done) => ({ type: 'cutover', migrationId, done }));
  const migrate = (): Promise<MigrationReceipt> =>
    calls.ask(actor, (done) => ({
      type: 'migrate',
      ...ids,
      guestName: validateGuestName(guestName),
      options: validateMigrateOptions(options),
      mayWait: true,
      mayBeStopped: true,
      done,
    }));
  const done = runCancellable(migrate, { signal, timeoutMs }, cancel);
  // A refused migration never starts, so nothing else would complete `progress$`, and its
  // subscribers would hang.
  done.catch(() => view.completeMigrationProgress(migrationId));
  return {
    id: migrationId,
    progress$,
    done,
    held: whenReadyForCutover(progress$, done),
    cutover,
    cancel,
  };
}

/**
 * Runs a migration, and cancels it if the caller's signal aborts or its timeout expires. The
 * migration's real outcome is still returned, because the cancellation may come too late.
 */
async function runCancellable<T>(
  migrate: () => Promise<T>,
  options: CallOptions,
  cancel: () => void,
): Promise<T> {
  validateAbortSignal(options);
  const migration = migrate();
  let abortReason: DwcpError | null = null;
  const stopWaiting = onAbortOrTimeout(options, (error) => {
    abortReason = error;
    cancel();
  });
  try {
    return await migration;
  } catch (error) {
    const isCancellation = error instanceof DwcpError && error.code === 'ERR_DWCP_CANCELLED';
    throw isCancellation ? (abortReason ?? error) : error;
  } finally {
    stopWaiting();
  }
}

function whenReadyForCutover(
  progress$: Observable<MigrationProgress>,
  done: Promise<unknown>,
): Promise<void> {
  const held = new Promise<void>((resolve, reject) => {
    progress$.subscribe(({ hold }) => hold?.isHolding && resolve());
    done.then(() => resolve(), reject);
  });
  // Most callers never look at this promise, and get the same error from `done`.
  held.catch(() => {});
  return held;
}
