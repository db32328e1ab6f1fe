/**
 * The destination's steps to abort a migration that has not committed, by destroying the partly
 * received VM.
 */
import { DwcpError, type Outcome } from '../../../util/errors.ts';
import { keepsPagesOnAgentRestart, type MigrationParameters } from '../types.ts';
import { onTransferLost } from './loss.ts';
import { deleteArrivalRecord, finishMigration } from './settlement.ts';
import type { DestinationState } from './state.ts';

/** Aborts a migration that has not begun to commit, and tells the source why. */
export function failBeforeCommit(state: DestinationState, error: DwcpError): void {
  if (!state.canAbortUnilaterally) return;
  state.failure = error;
  state.send({ type: 'migrationFailed', error });
  beginDiscardingIncomingVm(state, error.message);
}

/**
 * Handles the hypervisor's report that the incoming VM failed. Once the source has said that its VM
 * is frozen, the failure is only logged, because resuming the VM will then fail and report it.
 */
export function onIncomingFailed(state: DestinationState, error: DwcpError): void {
  if (!state.canAbortUnilaterally)
    return state.logDecision('incoming failed', `the arriving VM failed: ${error.message}`);
  // Ignore the failure: it comes from the process of an interrupted attempt, which is being
  // replaced.
  if (
    state.pendingOperation === 'clearing' ||
    (state.pendingOperation === 'prepareIncoming' && state.keepsPagesOnInterruption)
  )
    return;
  // A transfer that failed because its link broke is not fatal: the source may reattach or restart
  // it. QEMU may report the lost stream first, under another error code.
  const isUnreachableError = error.code === 'ERR_DWCP_PEER_UNREACHABLE';
  const canReattach = state.parameters !== null && keepsPagesOnAgentRestart(state.parameters);
  if (state.isLinkInterrupted && (isUnreachableError || !canReattach)) return onTransferLost(state);
  failBeforeCommit(state, error);
}

export function onSourceAborted(state: DestinationState, code: string, reason: string): void {
  if (!state.canAbortUnilaterally) return;
  state.isCancelled = code === 'ERR_DWCP_CANCELLED';
  state.failure = state.isCancelled
    ? new DwcpError('ERR_DWCP_CANCELLED', reason, { hint: 'The VM stays on its source.' })
    : new DwcpError('ERR_DWCP_CANCELLED', `the source aborted (${code}): ${reason}`, {
        hint: 'The log of the source host says why. Fix that cause, then migrate again.',
      });
  beginDiscardingIncomingVm(state, reason);
}

/**
 * Aborts the migration by destroying the incoming VM. No commit can follow, because only the
 * destination proposes the commit.
 */
export function beginDiscardingIncomingVm(state: DestinationState, reason: string): void {
  if (state.parameters?.isHeld && state.canAbortUnilaterally)
    proposeAbortOfHeldMigration(state, state.parameters);
  state.isDiscardRequested = true;
  state.emit({ type: 'cancelTimer', id: 'grace' });
  state.logDecision('discarding', `removing the incomplete copy: ${reason}`);
  state.enterPhase('discarding', reason);
  if (state.effectAwaitingEmbedder !== null) state.emit({ type: 'abandonProgram' });
  if (state.isVmProcessGone) return onDiscardDone(state, { ok: true, value: undefined });
  // Do not wait for the VM to finish loading: it may be waiting for bytes that the source, having
  // aborted, never sends.
  const canDiscardNow = state.pendingOperation === null || state.pendingOperation === 'load';
  if (!state.isDiscarding && canDiscardNow) discardIncomingVmNow(state);
}

/** The source may be dead, and a failover avoids a host that the log lists as a destination. */
function proposeAbortOfHeldMigration(
  state: DestinationState,
  parameters: MigrationParameters,
): void {
  const { guestName: vm, epoch, migrationId } = parameters;
  const migrationFields = { vm, epoch: epoch - 1, migrationId, host: state.options.self };
  const reason = 'its destination discarded the held copy';
  state.emit({
    type: 'proposeUntilApplied',
    command: { type: 'abort', ...migrationFields, reason },
  });
}

/**
 * Destroys the incoming VM at once. The caller must ensure that no hypervisor operation other than
 * loading is still running on it.
 */
export function discardIncomingVmNow(state: DestinationState): void {
  state.isDiscarding = true;
  state.enterPhase('discarding', state.progressText);
  state.emit({ type: 'discard' });
}

export function onDiscardDone(state: DestinationState, outcome: Outcome<void>): void {
  if (!outcome.ok)
    state.logDecision(
      'discard failed',
      `cannot remove the incomplete copy: ${outcome.error.message}`,
    );
  const error = state.failure ?? new DwcpError('ERR_DWCP_CANCELLED', state.progressText);
  state.failure = error;
  if (state.hasVmResumeFailed) {
    // Report the failed resume to the source. If the VM's process could not be destroyed, it might
    // still run later, so report the outcome as unknown.
    const reportedError = outcome.ok
      ? error
      : new DwcpError('ERR_DWCP_OUTCOME_UNKNOWN', error.message);
    state.send({ type: 'migrationFailed', error: reportedError });
  }
  if (state.hasArrivalRecord) return deleteArrivalRecord(state);
  finishMigration(state, { type: 'refused', error });
}
