/**
 * The destination's last steps in a migration. It replaces its temporary record of the arriving VM
 * with a permanent one, and waits until the VM's memory has been compared with the source's.
 */
import { DwcpError, type Outcome } from '../../../util/errors.ts';
import { recordKey } from '../types.ts';
import type { DestinationState } from './state.ts';
import type { DestinationResult } from './types.ts';

/**
 * How long the destination waits for the source's next block of page digests, which verify the
 * migrated data, before it ends the migration session.
 */
const DIGEST_BLOCK_TIMEOUT_US = 180_000_000;

/**
 * Called after the attempt to store the VM's permanent record. The temporary arrival record also
 * lets a restarted agent find the VM, so it is deleted only if the permanent one is durable or the
 * VM's process is gone.
 */
export function afterGuestRecordStored(state: DestinationState, outcome: Outcome<unknown>): void {
  if (!state.isComparisonOver) restartComparisonTimeout(state);
  if (outcome.ok || state.isVmProcessGone) return deleteArrivalRecord(state);
  state.isRecordCleanupDone = true;
  finishWhenCompared(state);
}

/**
 * Restarts the timeout for the source's next block of verification digests. The timeout is per
 * block, because verifying a large disk takes long.
 */
export function restartComparisonTimeout(state: DestinationState): void {
  const atUs = state.nowUs + DIGEST_BLOCK_TIMEOUT_US;
  state.emit({ type: 'setTimer', id: 'compare', atUs });
}

export function deleteArrivalRecord(state: DestinationState): void {
  const key = recordKey('arrival', state.options.migrationId);
  state.emit({ type: 'forget', token: 'arrivalForgotten', key });
}

/**
 * Called after the attempt to delete the migration's arrival record. A failure is only logged,
 * because the agent cleans up leftover records when it next starts.
 */
export function onArrivalRecordDeleted(state: DestinationState, outcome: Outcome<void>): void {
  if (!outcome.ok)
    state.logDecision(
      'record kept',
      `cannot delete the migration's record: ${outcome.error.message}`,
    );
  if (state.phase === 'discarding') return finishMigration(state, resultOf(state));
  state.isRecordCleanupDone = true;
  finishWhenCompared(state);
}

/**
 * Called when the comparison of the VM's memory with the source's has completed or was abandoned.
 */
export function onComparisonEnded(state: DestinationState): void {
  state.isComparisonOver = true;
  finishWhenCompared(state);
}

/**
 * Tells the source that the VM runs here. In post-copy, `isWhole` also tells it that all pages have
 * arrived, in case the acknowledgement of the last pages was lost. A restarted agent has not seen
 * them arrive, so the source must ask again once this session has ended.
 */
export function reportRunning(state: DestinationState): void {
  const { startCause } = state.options;
  const isRestartedPostcopy = startCause.type === 'arrived' && startCause.record.postcopy === true;
  const isWhole = !isRestartedPostcopy && !state.awaitsPostcopyPages && state.failure === null;
  state.send({ type: 'resumed', isWhole });
}

export function finishWhenCompared(state: DestinationState): void {
  if (state.phase !== 'committed' || !state.isRecordCleanupDone || state.awaitsPostcopyPages)
    return;
  if (state.isComparisonOver || state.hasVmResumeFailed) finishMigration(state, resultOf(state));
}

export function finishMigration(state: DestinationState, result: DestinationResult): void {
  state.emit({ type: 'cancelTimer', id: 'compare' });
  state.emit({ type: 'cancelTimer', id: 'propose' });
  if (state.hasIncomingRecord) {
    const key = recordKey('incoming', state.options.migrationId);
    state.emit({ type: 'forget', token: 'incomingForgotten', key });
  }
  state.phase = 'finished';
  state.emit({ type: 'finished', result });
}

function resultOf(state: DestinationState): DestinationResult {
  if (state.phase !== 'committed' || state.hasVmResumeFailed) {
    const error = state.failure ?? new DwcpError('ERR_DWCP_CANCELLED', state.progressText);
    return { type: 'refused', error, ...(state.isLostWithHost && { lostEpoch: state.epoch }) };
  }
  const { comparedPages, differentPages } = state;
  return { type: 'received', comparedPages, differentPages };
}
