/**
 * The source's last steps: destroy or resume the frozen VM, then delete the migration's records.
 */
import { assert } from '../../../util/assert.ts';
import { DwcpError, type Outcome } from '../../../util/errors.ts';
import { isLive, recordKey } from '../types.ts';
import { equalityVerdictOf } from '../verdict.ts';
import { abortAndResumeVm, deleteMigrationRecords } from './abort.ts';
import { deleteOutgoingRecord } from './outgoing-record.ts';
import { onVmResumedForReattach } from './reattach.ts';
import type { SourceState } from './state.ts';
import { hasArrivedStopped, stoppedVmKeptError } from './stopped.ts';
import type { OperationWithoutResult, PageComparisonResult } from './types.ts';

/** Longer than the 5 s after which a guest's file system usually commits its journal. */
const STORAGE_LOCK_LINGER_US = 6_000_000;

export function destroySource(state: SourceState): void {
  assert(
    state.isCommitted || state.isVmLostOrReassigned,
    'the source is destroyed only once another host owns the VM',
  );
  const isStopped = !isLive(state.options.parameters);
  state.isArrivalInDoubt ||= isStopped && !hasArrivedStopped(state);
  if (state.isArrivalInDoubt && !state.isVmLostOrReassigned) {
    state.isVmLostOrReassigned = true;
    state.failure = isStopped ? stoppedVmKeptError(state) : arrivalInDoubtError(state);
  }
  state.cancelTimer('verify');
  const action = state.differentPages > 0 ? 'keeping' : 'removing';
  state.enterPhase('releasing', `the VM has left this host; ${action} the source copy`);
  destroySourceWhenIdle(state);
}

function arrivalInDoubtError({ options: { parameters, to } }: SourceState): DwcpError {
  const what = `"${parameters.guestName}" was handed over to ${to}, which never confirmed that the VM runs, so it may have lost its memory`;
  return new DwcpError('ERR_DWCP_GUEST_FAILED', what, {
    hint: 'The frozen copy on the source was destroyed. See whether the VM runs with: dwcp vm list',
  });
}

/**
 * Destroys the source VM as soon as no digests are being read from its frozen memory. After a
 * difference it has the only good memory, so it stays frozen instead, and keeps its records.
 */
export function destroySourceWhenIdle(state: SourceState): void {
  if (state.phase !== 'releasing' || state.pendingOperation !== null) return;
  if (state.isMarkingCopyKept) return;
  if (state.differentPages > 0) {
    deleteOutgoingRecord(state);
    return finishMigration(state);
  }
  if (!state.storageHandover.lingers || state.isVmLostOrReassigned) return emitDestroySource(state);
  state.progressText = "waiting for the guest's next write to take over the storage's lock";
  state.pendingOperation = 'linger';
  state.setTimer('linger', STORAGE_LOCK_LINGER_US);
}

/** Called at the first difference: the rest may take minutes, and an agent may die meanwhile. */
export function keepFrozenCopy(state: SourceState): void {
  state.isMarkingCopyKept = true;
  state.emit({ type: 'keepCopy' });
}

export function onCopyMarkedKept(state: SourceState): void {
  state.isMarkingCopyKept = false;
  destroySourceWhenIdle(state);
}

export function onStorageLockLingerExpired(state: SourceState): void {
  if (state.pendingOperation === 'linger') emitDestroySource(state);
}

function emitDestroySource(state: SourceState): void {
  state.pendingOperation = 'destroySource';
  state.emit({ type: 'destroySource' });
}

/** Called when the source VM has been destroyed or resumed. */
export function onSourceDestroyedOrResumed(
  state: SourceState,
  operation: Exclude<OperationWithoutResult, 'flushStorage' | 'freezeForSwitchover' | 'postcopy'>,
  outcome: Outcome<void>,
): void {
  if (state.phase === 'reattaching') return onVmResumedForReattach(state, outcome);
  if (state.pendingAbortError !== null && operation === 'unfreeze') return abortAndResumeVm(state);
  if (!outcome.ok) {
    // The VM is left as it is. Its record is kept, so a restarted agent tries again.
    state.logDecision(
      `${operation} failed`,
      `cannot clean up after the migration: ${outcome.error.message}`,
    );
    state.failure = outcome.error;
    return finishMigration(state);
  }
  if (operation !== 'destroySource') return deleteMigrationRecords(state);
  state.enterPhase('settling', state.progressText);
  // The source VM's process is dead. Delete the VM's record first, and the record that it was
  // frozen for this migration second. After a crash in between, the remaining record lets the agent
  // finish the clean-up. In the other order, the agent would believe that it still runs the dead
  // VM.
  const key = recordKey('guest', state.options.parameters.guestName);
  state.emit({ type: 'forget', token: 'forgetGuest', key });
  deleteMigrationRecords(state);
}

export function onFreezeRecordDeleted(state: SourceState, outcome: Outcome<void>): void {
  if (!outcome.ok)
    state.logDecision(
      'record kept',
      `cannot delete the migration's record: ${outcome.error.message}`,
    );
  finishMigration(state);
}

function finishMigration(state: SourceState): void {
  if (state.isCommitted && !state.isVmLostOrReassigned) {
    const keptCopy = state.differentPages > 0 && ({ isCopyKept: true } as const);
    return state.finish({ type: 'moved', verification: summarizeVerification(state), ...keptCopy });
  }
  const error = state.failure;
  assert(error !== null, 'a failed migration has an error');
  state.finish({ type: state.isVmLostOrReassigned ? 'lost' : 'stayed', error });
}

function summarizeVerification(state: SourceState): PageComparisonResult | null {
  // In post-copy the VM writes to memory while pages arrive, so memory cannot be verified.
  if (state.verifyMode === 'off' || state.isPostcopy) return null;
  const { comparedPages, differentPages, pageCount, regions } = state;
  const disks = regions.flatMap(({ disk, endPage }, index) => {
    const isEqual = equalityVerdictOf(
      state.differentPagesByRegion[index] ?? 0,
      comparedPages >= endPage,
    );
    return disk === null ? [] : [{ name: disk.name, isEqual }];
  });
  const complete = comparedPages === pageCount && state.uncomparedMemoryText === null;
  const earlyEndReason = state.verifyEndedEarlyReason ?? state.uncomparedMemoryText;
  const { unreadRamReason } = state;
  const result = { comparedPages, differentPages, complete, earlyEndReason, disks };
  return unreadRamReason === null ? result : { ...result, unreadRamReason };
}
