/**
 * Freezes the paused source VM for the switchover: flushes its storage, freezes it, releases its
 * storage, records the freeze on disk, and then tells the destination (the `fenced` message).
 * Sending that message is the point of no return.
 */
import { assert } from '../../../util/assert.ts';
import type { Outcome } from '../../../util/errors.ts';
import { type FreezeRecord, type KeyedRecord, recordKey } from '../types.ts';
import { abortAndResumeVm, beginAbort } from './abort.ts';
import { type SourceState, SWITCHOVER_OUTCOME_TIMEOUT_US } from './state.ts';

const STORAGE_FLUSH_TIMEOUT_US = 30_000_000;

export function freezeForSwitchover(state: SourceState): void {
  state.cancelTimer('verify');
  if (!state.storageHandover.flushes) return freezeVmProcess(state);
  state.enterPhase('freezing', 'flushing cached writes to shared storage');
  state.pendingOperation = 'flushStorage';
  state.setTimer('flush', STORAGE_FLUSH_TIMEOUT_US);
  state.emit({ type: 'flushStorage' });
}

export function onStorageFlushed(state: SourceState, outcome: Outcome<void>): void {
  state.cancelTimer('flush');
  if (outcome.ok) freezeVmProcess(state);
  else beginAbort(state, outcome.error, true);
}

function freezeVmProcess(state: SourceState): void {
  state.enterPhase('freezing', 'freezing the VM for switchover');
  state.pendingOperation = 'freezeForSwitchover';
  state.emit({ type: 'freezeForSwitchover' });
}

export function onGuestFrozen(state: SourceState, outcome: Outcome<void>): void {
  if (state.pendingAbortError !== null) return abortAndResumeVm(state);
  if (!outcome.ok) return beginAbort(state, outcome.error, true);
  // In post-copy QEMU is not frozen, and answers for its locks itself.
  if (state.storageHandover.releases && !state.isPostcopy)
    state.emit({ type: 'storage', step: 'release' });
  storeFreezeRecord(state);
}

export function freezeRecordOf(
  state: SourceState,
  mark: Pick<FreezeRecord, 'isOutdated'> = {},
): KeyedRecord {
  const { options, isPostcopy: postcopy, mayHaveWritableDisks: hasWritableDisks } = state;
  const { parameters, to, reference } = options;
  const { migrationId, guestName, epoch } = parameters;
  const value = {
    reference,
    migrationId,
    guestName,
    to,
    epoch,
    postcopy,
    hasWritableDisks,
    ...mark,
  };
  return { key: recordKey('fence', migrationId), record: { kind: 'fence', value } };
}

function storeFreezeRecord(state: SourceState): void {
  state.enterPhase('persistingFreeze', 'recording the switchover on disk');
  state.pendingOperation = 'persistFreeze';
  state.emit({ type: 'persist', token: 'freezeRecord', ...freezeRecordOf(state) });
}

export function onFreezeRecordStored(state: SourceState, outcome: Outcome<void>): void {
  assert(
    state.phase === 'persistingFreeze' || state.phase === 'aborting',
    'the freeze record is persisted once',
  );
  state.pendingOperation = null;
  // The migration was cancelled or failed while the freeze of the VM was being recorded on disk.
  // Aborting is safe, because the destination has not yet been told that the VM is frozen.
  if (state.pendingAbortError !== null) return abortAndResumeVm(state);
  if (!outcome.ok) return beginAbort(state, outcome.error, true);
  state.isFreezeRecordDurable = true;
  // If the link is down, `onLinkRestored` tells the destination after reconnecting that the VM is
  // frozen.
  if (state.linkOutage === null) announceVmFrozen(state);
}

/**
 * Tells the destination that the VM is frozen, which allows it to commit. This is the point of no
 * return: from now on the source may resume the VM only if the replicated log says so.
 */
export function announceVmFrozen(state: SourceState): void {
  state.enterPhase('frozen', 'waiting for the destination to commit the change of owner');
  const { epoch } = state.options.parameters;
  const { staysPaused, isPostcopy: postcopy } = state;
  const message = {
    type: 'fenced',
    epoch,
    postcopy,
    ...(staysPaused ? { staysPaused } : {}),
  } as const;
  state.emit({ type: 'send', after: 'freezeRecord', message });
  // Wait for the commit. If the destination is still loading the VM, allow extra time, up to the
  // downtime limit.
  const peerLoadExtraTimeoutUs = state.hasPeerLoadedVm
    ? 0
    : state.convergenceLadder.maxDowntimeMs * 1000;
  state.setTimer('outcome', SWITCHOVER_OUTCOME_TIMEOUT_US + peerLoadExtraTimeoutUs);
}
