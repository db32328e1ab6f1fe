/**
 * Aborts a migration before the source has told the destination that the VM is frozen. Until then
 * the destination cannot take ownership, so the VM resumes on the source at once. The abort still
 * goes into the replicated log, so that a later migration of the VM can start.
 */

import { assert } from '../../../util/assert.ts';
import { DwcpError } from '../../../util/errors.ts';
import { isLive, type MigrationParameters, recordKey } from '../types.ts';
import { buildAbortCommand } from './log.ts';
import { deleteOutgoingRecord } from './outgoing-record.ts';
import type { SourceState } from './state.ts';
import type { SourceInput } from './types.ts';

export function cancelMigration(
  state: SourceState,
  { reason, hasVmExited }: Extract<SourceInput, { type: 'cancel' }>,
): void {
  const what = `the migration of "${state.options.parameters.guestName}" was cancelled`;
  abortUnlessIrreversible(state, reason ?? new DwcpError('ERR_DWCP_CANCELLED', what));
  // The error must not say that the VM keeps running, even if an earlier one began the abort.
  if (hasVmExited && state.pendingAbortError !== null) state.failure = state.pendingAbortError;
}

/**
 * Aborts the migration. Does nothing once the destination has been told that the VM is frozen,
 * because the destination may then commit.
 */
export function abortUnlessIrreversible(state: SourceState, error: DwcpError): void {
  if (state.isPastNoReturn) return;
  beginAbort(state, error, true);
}

/**
 * Handles the destination's report that the migration failed. The destination may have reset its
 * page transfers first, which the source sees as a protocol error. In that case the cause that the
 * destination reports replaces the protocol error.
 */
export function onPeerAborted(state: SourceState, error: DwcpError): void {
  if (state.pendingAbortError?.code !== 'ERR_DWCP_PROTOCOL')
    return abortUnlessIrreversible(state, error);
  state.failure = withVmLocationHint(error, state.options.parameters);
}

/**
 * Aborts the migration and keeps the VM on the source. Allowed only before the destination has been
 * told that the VM is frozen. If an operation that could still pause the VM is running, the VM is
 * resumed after it ends.
 */
export function beginAbort(state: SourceState, error: DwcpError, shouldNotifyPeer: boolean): void {
  assert(!state.isPastNoReturn, 'nothing is aborted after fenced was sent');
  if (state.pendingAbortError !== null) return;
  state.pendingAbortError = error;
  state.failure = withVmLocationHint(error, state.options.parameters);
  for (const id of ['propose', 'prepare', 'loaded', 'verify', 'grace']) state.cancelTimer(id);
  if (state.isPrepareProposed)
    state.emit({ type: 'proposeUntilApplied', command: buildAbortCommand(state, error) });
  if (shouldNotifyPeer && state.phase !== 'idle' && state.phase !== 'proposing') {
    state.send({ type: 'abort', errorCode: error.code, reason: error.message });
  }
  const hasOperationInFlight =
    state.pendingOperation === 'openOutgoing' ||
    state.pendingOperation === 'freezeForSwitchover' ||
    state.pendingOperation === 'digests' ||
    state.pendingOperation === 'unfreeze' ||
    state.pendingOperation === 'persistFreeze';
  state.logDecision('giving up', `giving up the migration: ${error.message}`);
  state.enterPhase('aborting', error.message);
  if (!hasOperationInFlight) abortAndResumeVm(state);
}

/** Adds the VM's location to the hint, because an operator asks that first. */
function withVmLocationHint(error: DwcpError, parameters: MigrationParameters): DwcpError {
  // An error about the VM's state may mean that it does not run, as when it is parked.
  const isRunning = isLive(parameters) && error.code !== 'ERR_DWCP_GUEST_STATE';
  const locationHint = `"${parameters.guestName}" ${isRunning ? 'keeps running' : 'stays'} at the source.`;
  return new DwcpError(error.code, error.message, {
    hint: error.hint === null ? locationHint : `${locationHint} ${error.hint}`,
    cause: error,
    ...(error.errno === null ? {} : { errno: error.errno }),
  });
}

/**
 * Closes the outgoing migration and lets the VM run again. The caller must ensure that no operation
 * that could still pause the VM is running.
 */
export function abortAndResumeVm(state: SourceState): void {
  state.enterPhase('aborting', state.progressText);
  if (!state.isOutgoingOpen) return deleteMigrationRecords(state);
  state.pendingOperation = 'abortGuest';
  state.emit({ type: 'abortGuest' });
}

/**
 * Deletes the migration's stored records, so that a restarted agent does not try to continue it.
 */
export function deleteMigrationRecords(state: SourceState): void {
  deleteOutgoingRecord(state);
  const key = recordKey('fence', state.options.parameters.migrationId);
  state.emit({ type: 'forget', token: 'forgetFreeze', key });
}
