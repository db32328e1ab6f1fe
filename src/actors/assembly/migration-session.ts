/** `node.migrate` and `node.checkMove`, for a VM on this host or on another. */

import { type Observable, Subject } from 'rxjs';
import type { MigrationSession } from '../../api/node.ts';
import type {
  GuardOptions,
  MigrateOptions,
  MigrationProgress,
  MigrationReceipt,
  MoveCheck,
} from '../../api.ts';
import { DwcpError } from '../../util/errors.ts';
import {
  type CallOptions,
  onAbortOrTimeout,
  validateAbortSignal,
} from '../../util/pending-calls.ts';
import { mayRunLater, runStepsWithoutClock, type Steps } from '../../util/steps.ts';
import { newMigrationIds } from '../ids.ts';
import { validateGuestName, validateMigrateOptions } from '../options/accept.ts';
import { acceptGuard } from '../vms/call-guard.ts';
import type { NodeActors } from './node-actors.ts';
import { findRemoteMigration } from './remote-migration.ts';

type Steer = (verb: 'cancel' | 'cutover') => Promise<unknown>;

export function startMigration(
  node: NodeActors,
  guestName: string,
  { signal, timeoutMs, ...options }: MigrateOptions & GuardOptions,
): MigrationSession {
  const { view, vms, random } = node;
  const { migrationId } = newMigrationIds(random);
  const progress$ = new Subject<MigrationProgress>();
  let [isCancelled, hasEnded] = [false, false];
  const searchForSource = new AbortController();
  /** Null until the source is known. */
  let steer: Steer | null = null;
  let onSourceFound = (): void => {};
  const sourceFound = new Promise<void>((resolve) => (onSourceFound = resolve));

  function* migrate(): Steps<MigrationReceipt> {
    const vm = validateGuestName(guestName);
    const accepted = {
      ...validateMigrateOptions(options),
      ...(yield* acceptGuard(vms, `migrate "${vm}"`, options)),
    };
    const remote = yield* findRemoteMigration(node, vm, migrationId);
    if (isCancelled || hasEnded) throw new DwcpError('ERR_DWCP_CANCELLED', 'nobody waits any more');
    steer = (verb) =>
      runOnNode<unknown>(node, remote?.steer(verb) ?? vms.migrationCalls.steer(verb, migrationId));
    onSourceFound();
    if (remote === null) {
      view.progressOf(migrationId).subscribe(progress$);
      return yield* vms.migrationCalls.migrate(vm, migrationId, accepted);
    }
    const receipt = yield* remote.follow(yield* remote.begin(vm, accepted), {
      onProgress: (progress) => progress$.next(progress),
      isCancelled: () => isCancelled,
      isAbandoned: () => hasEnded,
    });
    progress$.complete();
    return receipt;
  }

  const cancel = (): void => {
    isCancelled = true;
    if (steer === null) searchForSource.abort();
    else steer('cancel').catch(() => {});
  };
  const cutover = async (): Promise<void> => {
    if (steer === null) await Promise.race([sourceFound, done]);
    await steer?.('cutover');
  };
  const begin = (): Promise<MigrationReceipt> =>
    runOnNode(node, migrate(), { signal: searchForSource.signal });
  const done = runCancellable(begin, { signal, timeoutMs }, cancel);
  // A refused migration never starts, so nothing else would complete `progress$`, and its
  // subscribers would hang.
  done.catch(() => {
    hasEnded = true;
    view.completeMigrationProgress(migrationId);
    progress$.complete();
  });
  return {
    id: migrationId,
    progress$: progress$.asObservable(),
    done,
    held: whenReadyForCutover(progress$, done),
    cutover,
    cancel,
  };
}

export function checkMove(
  node: NodeActors,
  guestName: string,
  { signal, timeoutMs, ...options }: MigrateOptions & CallOptions,
): Promise<MoveCheck> {
  function* check(): Steps<MoveCheck> {
    const { migrationId } = newMigrationIds(node.random);
    const [vm, accepted] = [validateGuestName(guestName), validateMigrateOptions(options)];
    const remote = yield* findRemoteMigration(node, vm, migrationId);
    return yield* remote?.check(vm, accepted) ??
      node.vms.migrationCalls.check(vm, migrationId, accepted);
  }
  return runOnNode(node, check(), { signal, timeoutMs });
}

export function runOnNode<T>(
  { calls }: NodeActors,
  steps: Steps<T>,
  options?: CallOptions,
): Promise<T> {
  mayRunLater(steps);
  return calls.begin((done) => runStepsWithoutClock(steps, done), options);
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
