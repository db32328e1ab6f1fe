/**
 * The destination's state machine for one migration. Only the destination proposes the commit, the
 * log entry that makes it the VM's owner. It does so once the source has reported the VM frozen
 * (the `fenced` message) and it is ready to run the VM. It runs the VM only after applying the
 * commit.
 *
 * The steps are in destination/: arrival, then commit, then settlement. The other files there
 * verify memory, discard the VM before the commit, and recover from a broken link or an agent
 * restart before `fenced` has arrived.
 */

import { assert } from '../../util/assert.ts';
import { DwcpError, type Outcome } from '../../util/errors.ts';
import {
  beginLoadingVm,
  onAdmissionRecheckDone,
  onEmbedderPrepareDone,
  onIncomingPrepared,
  onLoadDone,
  onVmProcessReplaced,
  onVmProcessStarted,
  onVmProcessStartProgress,
  prepareIncomingVm,
  recheckAdmission,
} from './destination/arrival.ts';
import {
  onArrivalRecordStored,
  onCommitOrAbortApplied,
  onGuestRecordStored,
  onResumeDone,
  onSourceFrozen,
  reportResumeOutcome,
  restoreFromArrivalRecord,
  retryPausedVmTakeover,
  retryProposal,
} from './destination/commit.ts';
import {
  endComparisonIfRunEnded,
  onDigestBlock,
  onLocalDigestsRead,
} from './destination/comparison.ts';
import {
  failBeforeCommit,
  onDiscardDone,
  onIncomingFailed,
  onSourceAborted,
} from './destination/discard.ts';
import { onEarlyDigests, onEarlyDigestsRead } from './destination/early-comparison.ts';
import {
  onLinkRestored as linkIsBack,
  onLinkDown,
  onOwnershipApplied,
  onReattachRequest,
  onReconnectGraceExpired,
} from './destination/interruption.ts';
import {
  hashReceivedPages,
  onReceivedPagesHashed,
  reattachAfterRestart,
  restorePartlyReceivedVm,
} from './destination/reattach.ts';
import { onPreviousAttemptRemoved, onRepeatedPrepareRequest } from './destination/restart.ts';
import { onArrivalRecordDeleted, onComparisonEnded } from './destination/settlement.ts';
import { DestinationState } from './destination/state.ts';
import type {
  DestinationEffect,
  DestinationInput,
  DestinationOptions,
  DestinationPhase,
} from './destination/types.ts';
import { protocolViolation } from './errors.ts';
import { HEAD_START_US, type MigrationMessage, type Timed } from './types.ts';

export { initialParameters, vmNameAndEpoch } from './destination/state.ts';
export type {
  DestinationEffect,
  DestinationInput,
  DestinationOptions,
  DestinationPhase,
  DestinationResult,
  DestinationStartCause,
  PreparedGuest,
} from './destination/types.ts';

export class DestinationStateMachine {
  readonly #state: DestinationState;

  constructor(options: DestinationOptions) {
    this.#state = new DestinationState(options);
  }

  get phase(): DestinationPhase {
    return this.#state.phase;
  }
  get reason(): string {
    return this.#state.progressText;
  }
  get epoch(): number {
    return this.#state.epoch;
  }
  get failure(): DwcpError | null {
    return this.#state.failure;
  }
  get isCancelled(): boolean {
    return this.#state.isCancelled;
  }
  /** Post-copy: this host owns the VM, but part of its memory has yet to arrive. */
  get awaitsPostcopyPages(): boolean {
    return this.#state.awaitsPostcopyPages;
  }
  /**
   * True until the source has reported the VM frozen for switchover. Until then the destination may
   * abort without consulting the replicated log.
   */
  get canAbortLocally(): boolean {
    return this.#state.canAbortUnilaterally;
  }
  /** How long the first poll of the resumed VM waits. Without a comparison, the migration ends at once. */
  get headStartUs(): number {
    return this.#state.isComparisonOver ? 0 : HEAD_START_US.poll;
  }
  /** The VM is here, and may still turn out to differ from its source. */
  get isBeingVerified(): boolean {
    return this.isCommitted && (!this.#state.isComparisonOver || this.#state.isComparing);
  }
  get isCommitted(): boolean {
    return this.phase === 'resuming' || this.phase === 'committed';
  }

  step(input: Timed<DestinationInput>): readonly DestinationEffect[] {
    this.#state.begin(input.nowUs);
    if (this.#state.phase !== 'finished') handleInput(this.#state, input);
    return this.#state.takeEffects();
  }
}

function handleInput(state: DestinationState, input: DestinationInput): void {
  switch (input.type) {
    case 'start':
      return start(state);
    case 'message':
      return onSourceMessage(state, input.message);
    case 'linkUp':
      return onLinkUp(state, input.peerRestarted);
    case 'dataProblem':
      // The source decides how long to wait for the data connection.
      return;
    case 'linkDown':
      // This host already owns the VM, and only the comparison of its memory with the source's
      // remains. Abandon that comparison, as the source also does when the link breaks.
      if (state.phase === 'committed') return onComparisonEnded(state);
      return onLinkDown(state, input.error, input.isRefusal ?? false);
    case 'timer':
      if (input.id === 'compare') onComparisonEnded(state);
      if (input.id === 'propose') retryProposal(state);
      if (input.id === 'takeover') retryPausedVmTakeover(state);
      if (input.id === 'grace') onReconnectGraceExpired(state);
      return;
    case 'stored':
      return onRecordStored(state, input.token, input.outcome);
    case 'programAnswered':
      return onEmbedderPrepareDone(state, input.outcome);
    case 'prepared':
      return onIncomingPrepared(state, input.outcome);
    case 'hashReceived':
      return onReceivedPagesHashed(state, input.firstPage, input.outcome);
    case 'rechecked':
      return onAdmissionRecheckDone(state, input.serial, input.outcome);
    case 'loaded':
      return onLoadDone(state, input.outcome);
    case 'resumed':
      return onResumeDone(state, input.outcome);
    case 'discarded':
      if (state.pendingOperation === 'clearing')
        return onPreviousAttemptRemoved(state, input.outcome);
      return onDiscardDone(state, input.outcome);
    case 'digests':
      return onLocalDigestsRead(state, input.firstPage, input.outcome);
    case 'earlyDigests':
      return onEarlyDigestsRead(state, input.block, input.outcome);
    case 'incomingProgress':
      return onVmProcessStartProgress(state, input.slowProcess);
    case 'incomingStarted':
      return onVmProcessStarted(state, input.reference);
    case 'incomingReplaced':
      return onVmProcessReplaced(state, input.reference, input.reason);
    case 'incomingFailed':
      return onIncomingFailed(state, input.error);
    case 'proposed':
      return onCommitOrAbortApplied(state, input.outcome);
    case 'applied':
      if (state.phase === 'committed') return endComparisonIfRunEnded(state, input.vm);
      return onOwnershipApplied(state, input.vm);
    case 'cancel': {
      state.isCancelled = true;
      const what = `the migration of "${state.guestName}" was cancelled at the destination`;
      return failBeforeCommit(
        state,
        new DwcpError('ERR_DWCP_CANCELLED', what, {
          hint: 'The VM stays on its source. Migrate it again if it should still move.',
        }),
      );
    }
  }
}

function start(state: DestinationState): void {
  assert(state.phase === 'idle', 'a migration starts once');
  const { startCause } = state.options;
  if (startCause.type === 'asked') return prepareIncomingVm(state, startCause.parameters);
  if (startCause.type === 'partial') return restorePartlyReceivedVm(state, startCause.record);
  restoreFromArrivalRecord(state, startCause.record, startCause.isAlive);
}

function onLinkUp(state: DestinationState, peerRestarted: boolean): void {
  linkIsBack(state, peerRestarted);
  reportResumeOutcome(state);
  // A source that restarted after freezing the VM can no longer compare its memory with ours, so
  // stop waiting for that. A source that restarted earlier restarts the transfer instead.
  if (peerRestarted && !state.canAbortUnilaterally) onComparisonEnded(state);
}

function onSourceMessage(state: DestinationState, message: MigrationMessage): void {
  switch (message.type) {
    case 'recheck':
      return recheckAdmission(state, message.serial);
    case 'copied':
      return beginLoadingVm(state);
    case 'reattach':
      return onReattachRequest(state);
    case 'reattachAfterRestart':
      return reattachAfterRestart(state);
    case 'heldRequest':
      return hashReceivedPages(state, message);
    case 'fenced':
      return onSourceFrozen(state, message);
    case 'resumedQuery':
      return reportResumeOutcome(state);
    case 'abort':
      return onSourceAborted(state, message.errorCode, message.reason);
    case 'earlyDigests':
      return onEarlyDigests(state, message);
    case 'digestBlock':
      return onDigestBlock(state, message);
    case 'prepareRequest':
      return onRepeatedPrepareRequest(state);
    case 'roundDone':
      return;
    default: {
      const what = `${state.options.from} sent the unexpected message ${message.type} to a migration's destination`;
      return failBeforeCommit(state, protocolViolation(what));
    }
  }
}

function onRecordStored(state: DestinationState, token: string, outcome: Outcome<void>): void {
  switch (token) {
    case 'guest':
      return onGuestRecordStored(state, outcome);
    case 'arrival':
      return onArrivalRecordStored(state, outcome);
    case 'arrivalForgotten':
      return onArrivalRecordDeleted(state, outcome);
  }
}
