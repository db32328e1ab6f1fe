/**
 * The source's steps for pre-copy, from recording the migration in the replicated log until the VM
 * is paused and all memory is sent.
 */
import type { OutgoingMigration, RoundReport } from '../../../ports/hypervisor.ts';
import type { OwnershipAnswer } from '../../../ports/ownership/types.ts';
import { assert } from '../../../util/assert.ts';
import type { Outcome } from '../../../util/errors.ts';
import { missedWritesError, outdatedDigestsError } from '../errors.ts';
import type { LadderDecision } from '../ladder.ts';
import { keepsPagesOnAgentRestart, type MigrationMessage } from '../types.ts';
import { cannotHoldMigrationError } from '../unholdable.ts';
import { abortAndResumeVm, beginAbort } from './abort.ts';
import { beginEarlyComparison, isEarlyComparisonDue } from './early-comparison.ts';
import { awaitPeerProcessStart } from './early-start.ts';
import { freezeForSwitchover, freezeRecordOf } from './freeze.ts';
import { onHeldMigrationRoundDone, resetDowntimePrediction, tryReturnToHold } from './hold.ts';
import {
  onLinkInterrupted,
  setReconnectGraceTimer,
  tryRecoverFromTransferError,
} from './interruption.ts';
import { buildPrepareCommand, prepareRefusedError } from './log.ts';
import { recordOutgoingMigration } from './outgoing-record.ts';
import { pauseForPostcopy } from './postcopy.ts';
import { onRepeatedPrepareApplied, reopenTransfer, requestPeerPageHashes } from './reattach.ts';
import { startNextRound } from './rounds.ts';
import { peerUnreachableError, prepareTimeoutUs, type SourceState } from './state.ts';
import { liftThrottle, onMeasureTaken } from './throttling.ts';
import type { SourceInput } from './types.ts';
import { mayVerifyBeforeSwitchover, startStrictVerification } from './verification.ts';

/** How long to wait for a quorum. After that the migration fails and the VM keeps running. */
const PROPOSE_TIMEOUT_MS = 5_000;
const PREPARE_CONFLICT_RETRY_US = 100_000;
const DESTINATION_LOAD_TIMEOUT_US = 60_000_000;

export function beginProposingMigration(state: SourceState): void {
  const { to } = state.options;
  if (!state.isLinkUp) return state.finish({ type: 'stayed', error: peerUnreachableError(to) });
  state.enterPhase('proposing', 'recording the migration in the cluster log');
  state.proposeDeadlineUs = state.nowUs + PROPOSE_TIMEOUT_MS * 1000;
  proposePrepare(state);
}

export function proposePrepare(state: SourceState): void {
  if (state.phase !== 'proposing') return;
  state.isPrepareProposed = true;
  const command = buildPrepareCommand(state);
  state.emit({ type: 'propose', token: 'prepare', command, timeoutMs: PROPOSE_TIMEOUT_MS });
}

export function onPrepareApplied(state: SourceState, outcome: Outcome<OwnershipAnswer>): void {
  if (state.phase !== 'proposing') return;
  if (state.isReattaching) {
    // If the peer has not connected since this agent restarted, wait for it as after a broken link.
    const isPeerUnconnected = !state.isLinkUp && state.linkOutage === null;
    if (isPeerUnconnected) onLinkInterrupted(state, peerUnreachableError(state.options.to));
    return onRepeatedPrepareApplied(state, outcome);
  }
  // Even after a timeout, the `prepare` command may still reach the replicated log. The `abort`
  // command that is proposed here then undoes it.
  if (!outcome.ok) return beginAbort(state, outcome.error, false);
  if (outcome.value.ok) return askDestinationToPrepare(state);
  state.isPrepareProposed = false;
  // The abort of the VM's previous migration may still be on its way into the log.
  const hasPreparedMigration = outcome.value.code === 'migrationPrepared';
  if (hasPreparedMigration && state.nowUs < state.proposeDeadlineUs)
    return state.setTimer('propose', PREPARE_CONFLICT_RETRY_US);
  beginAbort(state, prepareRefusedError(state, outcome.value), false);
}

function askDestinationToPrepare(state: SourceState): void {
  const { parameters, to } = state.options;
  if (!state.isLinkUp) return beginAbort(state, peerUnreachableError(to), false);
  state.enterPhase('preparing', 'waiting for the destination to prepare');
  state.send({ type: 'prepareRequest', parameters });
  state.setTimer('prepare', prepareTimeoutUs(parameters));
}

export function onPrepareReply(
  state: SourceState,
  { outcome }: MigrationMessage & { type: 'prepareReply' },
): void {
  const awaitsPrepareReply = state.phase === 'preparing' || state.phase === 'reattaching';
  if (!awaitsPrepareReply || state.isOutgoingOpen || state.pendingOperation !== null) return;
  state.cancelTimer('prepare');
  if (!outcome.ok) return beginAbort(state, outcome.error, state.isReattaching);
  const { digestKey } = state.options.parameters;
  if (digestKey === undefined)
    return beginAbort(state, outdatedDigestsError(), state.isReattaching);
  if (!state.isReattaching) state.enterPhase('opening', 'the destination is ready');
  state.peerHasPagesOfEarlierAttempt =
    keepsPagesOnAgentRestart(state.options.parameters) || outcome.value.holdsPages === true;
  state.isPeerProcessStarting = outcome.value.isStarting === true;
  state.peerStartSlowSinceUs = null;
  recordOutgoingMigration(state);
  state.pendingOperation = 'openOutgoing';
  const { startOverReason } = state;
  const startOverFields = startOverReason === null ? {} : { startOverReason };
  state.emit({ type: 'openOutgoing', endpoint: outcome.value, digestKey, ...startOverFields });
}

export function onOutgoingOpened(
  state: SourceState,
  outcome: Outcome<OutgoingMigration | null>,
): void {
  state.pendingOperation = null;
  if (outcome.ok) state.isOutgoingOpen = true;
  const { pages, stream, postcopy } = (outcome.ok && outcome.value) || {};
  const prefersStrictVerify = stream?.comparesBefore === true;
  if (prefersStrictVerify && mayVerifyBeforeSwitchover(state.options)) state.verifyMode = 'strict';
  state.uncomparedMemoryText = stream?.uncompared ?? null;
  state.unreadRamReason = prefersStrictVerify ? "QEMU's migration stream was not parsed" : null;
  state.canCompareEarly = pages !== undefined;
  state.roundOfEarlyComparison = null;
  state.mayMissWrites = postcopy?.mayMissWrites === true;
  // Forget that the paused VM had written all its state, in case an interrupted attempt got that
  // far.
  state.isVmStateWritten = false;
  if (state.pendingAbortError !== null) return abortAndResumeVm(state);
  // The destination lost its incoming VM while we were opening the transfer, so start over. If the
  // link is down, `onLinkRestored` does that after reconnecting.
  if (state.isTransferLost) return state.isLinkUp ? reopenTransfer(state) : undefined;
  if (!outcome.ok) return beginAbort(state, outcome.error, true);
  const noDirectPathReason = stream?.reason ?? null;
  if (state.hold !== null && noDirectPathReason !== null) {
    return beginAbort(
      state,
      cannotHoldMigrationError(state.options.parameters.guestName, noDirectPathReason),
      true,
    );
  }
  resetDowntimePrediction(state);
  state.emit({ type: 'prewrite', ...freezeRecordOf(state) });
  if (state.isReattaching && state.peerHasPagesOfEarlierAttempt)
    return requestPeerPageHashes(state);
  state.isReattaching = false;
  state.enterPhase('precopy', 'sending all memory');
  startNextRound(state);
}

export function onRoundDone(state: SourceState, input: SourceInput & { type: 'roundDone' }): void {
  if (state.phase !== 'precopy') return;
  const { outcome, dirtyBytesPerSec, maxBytesPerSec, referencedBytes = 0, dataBytes } = input;
  state.pendingOperation = null;
  if (!outcome.ok) {
    return tryRecoverFromTransferError(state, outcome.error)
      ? undefined
      : beginAbort(state, outcome.error, true);
  }
  const { parameters } = state.options;
  const { sentPages, remainingBytes, elapsedUs, stopped, scanUs = 0 } = outcome.value;
  state.round += 1;
  const wasRoundInterrupted = state.isRoundInterrupted;
  state.isRoundInterrupted = state.linkOutage !== null;
  const predictedCutoverDowntimeMs = state.predictedDowntimeMs;
  const cutoverDowntimeFields =
    predictedCutoverDowntimeMs === null ? {} : { heldDowntimeMs: predictedCutoverDowntimeMs };
  state.send({
    type: 'roundDone',
    round: state.round,
    sentPages,
    remainingBytes,
    ...cutoverDowntimeFields,
  });
  if (wasRoundInterrupted && !stopped) {
    state.progressText = 'the link was down during this round, so its rate is ignored';
    return startNextRound(state);
  }
  // Later rounds do not refer to storage, so those pages would make the link look too fast.
  const sentBytes = Math.max(0, sentPages * parameters.pageBytes - referencedBytes);
  const rate = { sentBytes, dataBytes, elapsedUs };
  if (state.isPeerProcessStarting) return awaitPeerProcessStart(state, rate);
  const { hold } = state;
  const measurements = {
    round: state.round - (state.roundOfEarlyComparison ?? hold?.roundCountAtSeriesStart ?? 0),
    ...rate,
    wireBytes: input.wireBytes,
    writes: input.writes,
    scanMs: Math.floor(scanUs / 1000),
    remainingBytes,
    dirtyBytesPerSec,
    maxBytesPerSec,
    stopped,
  };
  if (hold?.isHeld) return onHeldMigrationRoundDone(state, hold, measurements);
  const round = { ...measurements, needsOnlyToFit: isEarlyComparisonDue(state) };
  applyLadderDecision(state, state.convergenceLadder.decideAfterRound(round));
}

function applyLadderDecision(state: SourceState, decision: LadderDecision): void {
  const { hold } = state;
  assert(hold?.isHeld !== true, 'a held migration does not converge before its cutover');
  if (decision.action === 'stopAndCopy' && isEarlyComparisonDue(state))
    return beginEarlyComparison(state);
  state.progressText = decision.reason;
  state.logDecision(decision.action, decision.reason);
  if (decision.action === 'round') return startNextRound(state);
  if (decision.action === 'abort') {
    return tryReturnToHold(state, decision.error)
      ? startNextRound(state)
      : beginAbort(state, decision.error, true);
  }
  if (decision.action === 'help') {
    state.pendingOperation = 'help';
    return state.emit({ type: 'help', help: decision.help });
  }
  if (decision.action === 'postcopy') {
    state.throttleMeter.set(0, state.nowUs);
    if (!state.mayMissWrites || state.verifyMode === 'off')
      return pauseForPostcopy(state, decision.reason);
    const why = 'the migration would need post-copy, which is not verified';
    return beginAbort(state, missedWritesError(why), true);
  }
  state.enterPhase('stopAndCopy', decision.reason);
  state.vmPausedAtUs = state.nowUs;
  setReconnectGraceTimer(state);
  state.pendingOperation = 'stopAndCopy';
  state.emit({ type: 'stopAndCopy' });
}

/** Takes the outcome of a measure to make pre-copy converge, such as throttling. */
export function onConvergenceMeasureDone(state: SourceState, outcome: Outcome<void>): void {
  if (state.phase !== 'precopy' || state.pendingOperation !== 'help') return;
  state.pendingOperation = null;
  const { text, next } = state.convergenceLadder.onConvergenceMeasureDone(outcome);
  state.logDecision(outcome.ok ? 'helped' : 'notHelped', text);
  onMeasureTaken(state);
  // The link may have broken meanwhile, which also ends a cutover.
  const isHeld = state.hold?.isHeld === true;
  if (isHeld || state.linkOutage !== null) liftThrottle(state);
  if (next !== null && !isHeld) return applyLadderDecision(state, next);
  startNextRound(state);
}

export function onFinalCopyDone(state: SourceState, outcome: Outcome<RoundReport>): void {
  if (state.phase !== 'stopAndCopy') return;
  state.pendingOperation = null;
  if (!outcome.ok) return beginAbort(state, outcome.error, true);
  if (outcome.value.mayMissWrites && state.verifyMode === 'off') {
    state.logDecision('unverified', missedWritesError('verification is off').message);
  } else if (outcome.value.mayMissWrites) {
    if (state.uncomparedMemoryText !== null)
      return beginAbort(state, missedWritesError(state.uncomparedMemoryText), true);
    // A long pause is better than a VM that resumes with stale pages.
    state.verifyMode = 'strict';
  }
  if (state.vmPausedAtUs !== null) state.vmPausedAtUs += outcome.value.pauseDelayUs ?? 0;
  state.throttleMeter.set(0, state.vmPausedAtUs ?? state.nowUs);
  state.staysPaused = outcome.value.staysPaused ?? false;
  state.enterPhase('awaitLoaded', 'all memory sent, waiting for the destination to load the VM');
  state.send({ type: 'copied' });
  state.setTimer('loaded', DESTINATION_LOAD_TIMEOUT_US);
  if (state.isVmStateWritten) onVmStateWritten(state);
}

/**
 * Freezes the VM while the destination is still loading, which saves a round trip of downtime. If
 * the load fails, the abort in the log lets the VM resume on the source.
 */
export function onVmStateWritten(state: SourceState): void {
  state.isVmStateWritten = true;
  if (state.phase !== 'awaitLoaded' || state.verifyMode === 'strict') return;
  state.cancelTimer('loaded');
  freezeForSwitchover(state);
}

/**
 * Handles the destination's report that it is ready to run the VM, by freezing the VM's process on
 * the source. With `verify: 'strict'`, the memory of the two hosts is compared first.
 */
export function onPeerLoaded(state: SourceState): void {
  state.hasPeerLoadedVm = true;
  if (state.phase !== 'awaitLoaded') return;
  state.cancelTimer('loaded');
  if (state.verifyMode === 'strict') return startStrictVerification(state);
  freezeForSwitchover(state);
}
