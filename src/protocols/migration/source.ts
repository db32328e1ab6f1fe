/**
 * The source's state machine for one migration. The source may resume the VM at any time until it
 * has sent `fenced`, the message that the VM is frozen for switchover. From then on the VM runs
 * here again only if the applied log shows that the migration ended with this host as the owner:
 * never because of a timeout, a lost link or an error.
 *
 * The steps are in source/: precopy, freeze, outcome, settlement. Verification runs before the freeze
 * step in `strict` mode, and otherwise before the pause and after the outcome. Until `fenced` is sent, abort.ts can end
 * any step and interruption.ts handles a broken link. hold.ts delays the end of pre-copy.
 */

import { assert } from '../../util/assert.ts';
import { DwcpError, type Outcome } from '../../util/errors.ts';
import type { FrozenCopyOutcome, FrozenCopyStatus } from '../ownership/claim.ts';
import { protocolViolation } from './errors.ts';
import { abortUnlessIrreversible, cancelMigration, onPeerAborted } from './source/abort.ts';
import { needsResumeOrDiscardChoice, provesNeverRanAtDestination } from './source/claimed-copy.ts';
import {
  askWhetherVmResumed,
  enterResumeUnconfirmed,
  renewStoppedVmAdvice,
} from './source/confirmation.ts';
import {
  onEarlyComparisonTimeout,
  onEarlyDigestsComputed,
  onEarlyResult,
} from './source/early-comparison.ts';
import {
  onPeerProcessStarted,
  onPeerStartProgress,
  prepareTimeoutError,
} from './source/early-start.ts';
import { onFreezeRecordStored, onGuestFrozen, onStorageFlushed } from './source/freeze.ts';
import {
  abandonAdmissionRecheck,
  cutOverIfDue,
  onAdmissionRecheckDone,
  onCutoverLogCheckDone,
  onCutoverRequested,
  onHeldMigrationLogCheckDone,
  onOwnershipAppliedWhileHeld,
  onPreflightRecheckDone,
  resumeHeldRounds,
} from './source/hold.ts';
import type { HeldMigrationState } from './source/hold-state.ts';
import {
  describeLinkOutage,
  onLinkInterrupted,
  onLinkRestored,
  onReconnectGraceExpired,
  tryRecoverFromTransferError,
} from './source/interruption.ts';
import {
  enterOutcomeUnknown,
  onAbortApplied,
  onClaimedByOperator,
  onCopyDiscarded,
  onFrozenCopyExited,
  onHistoryAndOwnerChanged,
  onHistoryChanged,
  onOwnershipApplied,
  onPeerResumed,
  onSwitchoverOutcomeTimeout,
  onVmFoundRunningHere,
  proposeAbortToLearnOwner,
  restoreFrozenMigration,
} from './source/outcome.ts';
import { onCopyMarkedOutdated } from './source/outdated.ts';
import { onBandwidthLimitChanged } from './source/outgoing-record.ts';
import { continuePostcopy, onPostcopyBroken, onPostcopyDone } from './source/postcopy.ts';
import {
  beginProposingMigration,
  onConvergenceMeasureDone,
  onFinalCopyDone,
  onOutgoingOpened,
  onPeerLoaded,
  onPrepareApplied,
  onPrepareReply,
  onRoundDone,
  onVmStateWritten,
  proposePrepare,
} from './source/precopy.ts';
import {
  continueAfterAgentRestart,
  onPeerPageHashes,
  onPeerPageHashesCompared,
} from './source/reattach.ts';
import { onStorageReady } from './source/rounds.ts';
import {
  onCopyMarkedKept,
  onFreezeRecordDeleted,
  onSourceDestroyedOrResumed,
  onStorageLockLingerExpired,
} from './source/settlement.ts';
import { peerUnreachableError, SourceState, timeoutError } from './source/state.ts';
import { allowThrottleAgain, onUnresponsiveTooLong } from './source/throttling.ts';
import type {
  OperationWithoutResult,
  SourceEffect,
  SourceInput,
  SourceOptions,
  SourcePhase,
} from './source/types.ts';
import {
  isVerifying,
  onDigestsComputed,
  onHeadStartOver,
  onVerificationFailed,
  onVerifyResult,
} from './source/verification.ts';
import type { ThrottleTotals } from './throttle-meter.ts';
import type { MigrationMessage, Timed } from './types.ts';
import { isLive } from './types.ts';

export type {
  PageComparisonResult,
  SourceEffect,
  SourceInput,
  SourceOperation,
  SourceOptions,
  SourcePhase,
  SourceResult,
} from './source/types.ts';

export class SourceStateMachine {
  readonly #state: SourceState;

  constructor(options: SourceOptions) {
    this.#state = new SourceState(options);
  }

  get phase(): SourcePhase {
    return this.#state.phase;
  }
  get round(): number {
    return this.#state.round;
  }
  get reason(): string {
    return this.#state.progressText;
  }
  /** The progress text that describes a broken link; null while the link is up. */
  describeInterruption(nowUs: number): string | null {
    return describeLinkOutage(this.#state, nowUs);
  }
  /** The number of agent restarts that this migration has survived. */
  get restarts(): number {
    return this.#state.agentRestartCount;
  }
  get pagesAlreadyAtPeer(): number {
    return this.#state.pagesAlreadyAtPeer;
  }
  /** The number of link interruptions that this migration has survived. */
  get cuts(): number {
    return this.#state.linkOutageCount;
  }
  /**
   * The measures tried so far to make pre-copy converge, such as throttling, as human-readable
   * text.
   */
  get triedConvergenceMeasures(): readonly string[] {
    return this.#state.convergenceLadder.steps;
  }
  get maxDowntimeMs(): number {
    return this.#state.convergenceLadder.maxDowntimeMs;
  }
  get throttleTotals(): ThrottleTotals {
    return this.#state.throttleMeter.totals;
  }
  get hold(): Readonly<HeldMigrationState> | null {
    return this.#state.hold;
  }
  get predictedDowntimeMs(): number | null {
    return this.#state.predictedDowntimeMs;
  }
  get vmPausedAtUs(): number | null {
    return this.#state.vmPausedAtUs;
  }
  /** Somebody else had paused the VM, so the migration causes no downtime. */
  get staysPaused(): boolean {
    return this.#state.staysPaused;
  }
  /** The VM switched hosts before all of its memory was at the destination. */
  get isPostcopy(): boolean {
    return this.#state.isPostcopy;
  }
  get comparedPages(): number {
    return this.#state.comparedPages;
  }
  get failure(): DwcpError | null {
    return this.#state.failure;
  }
  get copy(): FrozenCopyStatus {
    const { hasPeerResumedVm, hasPeerResumeFailed, awaitsResumeOrDiscardChoice } = this.#state;
    if (hasPeerResumedVm) return 'outdated';
    if (awaitsResumeOrDiscardChoice) return 'undecided';
    if (needsResumeOrDiscardChoice(this.#state))
      return hasPeerResumeFailed ? 'abandoned' : 'unknown';
    return hasPeerResumeFailed ? 'last' : 'harmless';
  }
  /** What the input `claimed` has led to. */
  get copyOutcomeAfterClaim(): FrozenCopyOutcome {
    const { isCommitted, hasPeerResumedVm, isVmLostOrReassigned, isFrozenProcessGone } =
      this.#state;
    if (isCommitted || hasPeerResumedVm || isVmLostOrReassigned || isFrozenProcessGone)
      return 'none';
    return this.#state.awaitsResumeOrDiscardChoice ? 'undecided' : 'resumed';
  }
  /**
   * True while this host is recording on disk that its suspended process of the VM is outdated.
   * Callers must not report that the VM runs on the destination until that record is durable.
   */
  get isMarkingFrozenCopyOutdated(): boolean {
    return this.#state.copyOutdatedMarkStatus === 'writing';
  }
  /** The destination has the VM in use, so nothing that the source still has is the only copy. */
  get hasArrived(): boolean {
    return this.#state.hasPeerResumedVm && !this.#state.isVmLostOrReassigned;
  }
  get isPastNoReturn(): boolean {
    return this.#state.isPastNoReturn;
  }

  step(input: Timed<SourceInput>): readonly SourceEffect[] {
    this.#state.begin(input.nowUs);
    if (this.#state.phase !== 'finished') handleInput(this.#state, input);
    return this.#state.takeEffects();
  }
}

function handleInput(state: SourceState, input: SourceInput): void {
  switch (input.type) {
    case 'start':
      return start(state);
    case 'message':
      return onDestinationMessage(state, input.message);
    case 'linkUp':
      return onLinkUp(state, input.peerRestarted);
    case 'linkDown':
      return onLinkDown(state, input.error, input.isRefusal ?? false);
    case 'dataProblem':
      return input.error ? onLinkInterrupted(state, input.error) : onLinkRestored(state, false);
    case 'timer':
      return onTimer(state, input.id);
    case 'stored':
      return onRecordStored(state, input.token, input.outcome);
    case 'opened':
      state.storageHandover = input.handover ?? state.storageHandover;
      return onOutgoingOpened(state, input.outcome);
    case 'roundDone':
      return onRoundDone(state, input);
    case 'compareReceived':
      return onPeerPageHashesCompared(state, input.outcome);
    case 'helped':
      return onConvergenceMeasureDone(state, input.outcome);
    case 'copied':
      return onFinalCopyDone(state, input.outcome);
    case 'written':
      return onVmStateWritten(state);
    case 'done':
      return onOperationDone(state, input.operation, input.outcome);
    case 'digests':
      return onDigestsComputed(state, input.firstPage, input.outcome);
    case 'earlyDigests':
      return onEarlyDigestsComputed(state, input.serial, input.outcome);
    case 'outgoingFailed':
      return onOutgoingFailed(state, input.error);
    case 'cancel':
      return cancelMigration(state, input);
    case 'cutover':
      allowThrottleAgain(state);
      return onCutoverRequested(state);
    case 'limitChanged':
      return onBandwidthLimitChanged(state, input.bytesPerSec);
    case 'rechecked':
      return onPreflightRecheckDone(state, input.outcome);
    case 'clock':
      return cutOverIfDue(state, input.wallMs);
    case 'discardCopy':
      return onCopyDiscarded(state);
    case 'proposed':
      if (input.token === 'prepare') return onPrepareApplied(state, input.outcome);
      if (input.token === 'cutover') return onCutoverLogCheckDone(state, input.outcome);
      if (input.token === 'held') return onHeldMigrationLogCheckDone(state, input.outcome);
      return onAbortApplied(state, input.outcome);
    case 'applied':
      onOwnershipAppliedWhileHeld(state, input.vm);
      return onOwnershipApplied(state, input.vm);
    case 'claimed':
      state.mayResumeFrozenCopy ||= input.resumeCopy === true;
      return onClaimedByOperator(state, input.operator);
    case 'copyGone':
      return onFrozenCopyExited(state);
    case 'copyKept':
      return onCopyMarkedKept(state);
    case 'foundRunning':
      return onVmFoundRunningHere(state);
    case 'history':
      return onHistoryAndOwnerChanged(state, input.history, input.vm);
  }
}

function start(state: SourceState): void {
  assert(state.phase === 'idle', 'a migration starts once');
  if (state.options.isRestoredFrozen) {
    restoreFrozenMigration(state);
    return onHistoryChanged(state, state.vmHistory);
  }
  if (state.options.isResumedPrecopy === true) return continueAfterAgentRestart(state);
  beginProposingMigration(state);
}

function onDestinationMessage(state: SourceState, message: MigrationMessage): void {
  const { to } = state.options;
  switch (message.type) {
    case 'prepareReply':
      return onPrepareReply(state, message);
    case 'starting':
      return onPeerStartProgress(state);
    case 'started':
      return onPeerProcessStarted(state);
    case 'rechecked':
      return onAdmissionRecheckDone(state, message.serial, message.outcome);
    case 'heldPages':
      return onPeerPageHashes(state, message);
    case 'loaded':
      return onPeerLoaded(state);
    case 'resumed':
      // A stopped VM is put in place only after this message. The log tells when it has been.
      return isLive(state.options.parameters) ? onPeerResumed(state, message.isWhole) : undefined;
    case 'earlyResult':
      return onEarlyResult(state, message);
    case 'verifyResult':
      return onVerifyResult(state, message);
    case 'migrationFailed':
      return onPeerFailed(state, message.error);
    case 'abort':
      return abortUnlessIrreversible(
        state,
        new DwcpError(
          'ERR_DWCP_CANCELLED',
          `the migration failed because the destination ${to} aborted: ${message.reason}`,
          {
            hint: 'Check the log of the destination host, then migrate again.',
          },
        ),
      );
    default: {
      // A source never expects this message. A confused peer harms only its own migration.
      const what = `${to} sent the unexpected message ${message.type} to a migration's source`;
      return abortUnlessIrreversible(state, protocolViolation(what));
    }
  }
}

function onOutgoingFailed(state: SourceState, error: DwcpError): void {
  if (tryRecoverFromTransferError(state, error)) return;
  if (state.phase === 'switching' || state.phase === 'postcopy')
    return onPostcopyBroken(state, error);
  abortUnlessIrreversible(state, error);
}

function onPeerFailed(state: SourceState, error: DwcpError): void {
  state.hasNeverRunAtDestination ||= provesNeverRanAtDestination(state, error);
  switch (state.phase) {
    case 'frozen':
      return enterOutcomeUnknown(state, error);
    case 'committed':
    case 'unconfirmed':
      state.hasPeerResumeFailed = true;
      return enterResumeUnconfirmed(state, error.message);
    case 'switching':
    case 'postcopy':
      return onPostcopyBroken(state, error);
    case 'verifying':
      return onVerificationFailed(state, error);
    default:
      return onPeerAborted(state, error);
  }
}

function onOperationDone(
  state: SourceState,
  operation: OperationWithoutResult,
  outcome: Outcome<void>,
): void {
  if (operation !== state.pendingOperation) return;
  state.pendingOperation = null;
  if (operation === 'flushStorage') return onStorageFlushed(state, outcome);
  if (operation === 'freezeForSwitchover') return onGuestFrozen(state, outcome);
  if (operation === 'postcopy') return onPostcopyDone(state, outcome);
  onSourceDestroyedOrResumed(state, operation, outcome);
}

function onRecordStored(state: SourceState, token: string, outcome: Outcome<void>): void {
  if (token === 'freezeRecord') return onFreezeRecordStored(state, outcome);
  if (token === 'outdated') return onCopyMarkedOutdated(state, outcome);
  if (token === 'forgetFreeze') return onFreezeRecordDeleted(state, outcome);
}

function onLinkUp(state: SourceState, peerRestarted: boolean): void {
  state.isLinkUp = true;
  renewStoppedVmAdvice(state);
  state.hasPeerLostDigests ||= peerRestarted && state.isPastNoReturn;
  onLinkRestored(state, peerRestarted);
  if (state.phase === 'committed' || state.phase === 'unconfirmed')
    return askWhetherVmResumed(state);
  if (state.phase === 'switching' || state.phase === 'postcopy') return continuePostcopy(state);
  // The peer keeps the digests of received pages only in memory, so a restart loses them.
  if (state.phase === 'verifying' && peerRestarted) {
    onVerificationFailed(state, peerUnreachableError(state.options.to));
  }
}

function onLinkDown(state: SourceState, error: DwcpError, isRefusal: boolean): void {
  state.isLinkUp = false;
  renewStoppedVmAdvice(state);
  state.wasDisconnectedAfterFreeze ||= state.isPastNoReturn;
  if (state.phase === 'frozen') return enterOutcomeUnknown(state, error);
  if (state.phase === 'committed') return enterResumeUnconfirmed(state, error.message);
  if (state.phase === 'verifying') return onVerificationFailed(state, error);
  abandonAdmissionRecheck(state, error);
  onLinkInterrupted(state, error, isRefusal);
}

function onTimer(state: SourceState, id: string): void {
  const { to } = state.options;
  const awaitsPrepareReply = state.phase === 'preparing' || state.phase === 'reattaching';
  // Ignore this timeout while the link is down. The separate timer for reconnecting then decides
  // when to give up.
  if (
    id === 'prepare' &&
    (awaitsPrepareReply || state.isPeerProcessStarting) &&
    state.linkOutage === null
  ) {
    return abortUnlessIrreversible(state, prepareTimeoutError(state));
  }
  if (id === 'loaded' && state.phase === 'awaitLoaded') {
    return abortUnlessIrreversible(
      state,
      timeoutError(`${to} did not load "${state.options.parameters.guestName}" in time`),
    );
  }
  if (id === 'recheck')
    return abandonAdmissionRecheck(state, timeoutError(`${to} did not repeat its check in time`));
  if (id === 'flush' && state.pendingOperation === 'flushStorage') {
    return abortUnlessIrreversible(
      state,
      timeoutError("the source's storage did not take the VM's cached writes in time"),
    );
  }
  if (id === 'throttle') return onUnresponsiveTooLong(state);
  if (id === 'storage') return onStorageReady(state);
  if (id === 'linger') return onStorageLockLingerExpired(state);
  if (id === 'pace') return resumeHeldRounds(state);
  if (id === 'grace') return onReconnectGraceExpired(state);
  if (id === 'propose') return proposePrepare(state);
  if (id === 'outcome') return onSwitchoverOutcomeTimeout(state);
  if (id === 'ask') return proposeAbortToLearnOwner(state);
  if (id === 'compareEarly') return onEarlyComparisonTimeout(state);
  if (id === 'headStart') return onHeadStartOver(state);
  if (id === 'verify' && isVerifying(state)) {
    onVerificationFailed(state, timeoutError(`${to} did not finish the verification in time`));
  }
}
