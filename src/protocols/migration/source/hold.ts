/**
 * Holds a migration in pre-copy until its cutover. Rounds run in series: each series ends once the
 * rest would fit into the downtime limit or stops shrinking, and a pause follows.
 *
 * A cutover repeats both hosts' checks and has the log confirm the migration. If one fails, or
 * if the link breaks or the rounds do not converge before the VM is paused, the migration is held
 * again, because its copy may have taken hours.
 */
import { DEFAULT_HOLD_INTERVAL_MS } from '../../../ports/migration.ts';
import type { OwnershipAnswer, VmOwnership } from '../../../ports/ownership/types.ts';
import { DwcpError, failed, type Outcome, succeeded } from '../../../util/errors.ts';
import type { RoundMeasurements } from '../ladder.ts';
import { abortUnlessIrreversible } from './abort.ts';
import type { HeldMigrationState } from './hold-state.ts';
import { buildPrepareCommand, prepareRefusedError } from './log.ts';
import { startNextRound } from './rounds.ts';
import { peerUnreachableError, type SourceState } from './state.ts';
import { liftThrottle } from './throttling.ts';
import type { SourcePhase } from './types.ts';

const LOG_CONFIRM_TIMEOUT_MS = 5_000;
const ADMISSION_RECHECK_TIMEOUT_US = 15_000_000;
/** An allowance for what no round measures: pausing the VM, its device state, and the commit. */
const SWITCHOVER_OVERHEAD_MS = 20;
const CUTOVER_RETRY_US = 10_000_000;
/** The longest pause after a series that did not converge. */
const STALLED_SERIES_BACKOFF_US_MAX = 30_000_000;

/** The phases after the log has accepted the migration, and before the VM is paused. */
const COPYING_PHASES: ReadonlySet<SourcePhase> = new Set([
  'preparing',
  'opening',
  'precopy',
  'reattaching',
]);

export function onHeldMigrationRoundDone(
  state: SourceState,
  hold: HeldMigrationState,
  round: RoundMeasurements,
): void {
  const { action, reason, predictedDowntimeMs, scanMs } =
    state.convergenceLadder.evaluateHeldMigrationRound(round);
  const limitMs = state.convergenceLadder.maxDowntimeMs;
  // More rounds would not shorten the scan.
  const fitsDowntimeLimit = predictedDowntimeMs - scanMs <= limitMs;
  if (!fitsDowntimeLimit && action !== 'stalled') {
    if (hold.downtimeMs === null) state.progressText = reason;
    return startNextRound(state);
  }
  state.progressText = fitsDowntimeLimit
    ? 'the copy is current'
    : `the VM writes too fast for the downtime limit of ${limitMs} ms`;
  if (hold.downtimeMs === null) state.logDecision('holding', state.progressText);
  hold.downtimeMs = predictedDowntimeMs + SWITCHOVER_OVERHEAD_MS;
  const intervalUs = (state.options.asked?.holdIntervalMs ?? DEFAULT_HOLD_INTERVAL_MS) * 1000;
  // A VM that outruns the link would occupy it all the time, so leave it free for as long again.
  const stallBackoffUs = fitsDowntimeLimit
    ? 0
    : Math.min(state.nowUs - hold.roundSeriesBeganUs, STALLED_SERIES_BACKOFF_US_MAX);
  const nextSeriesDelayUs = Math.max(intervalUs, stallBackoffUs);
  beginRoundSeries(state, hold, state.nowUs + nextSeriesDelayUs);
  state.setTimer('pace', nextSeriesDelayUs);
}

function beginRoundSeries(state: SourceState, hold: HeldMigrationState, atUs: number): void {
  hold.roundCountAtSeriesStart = state.round;
  hold.roundSeriesBeganUs = atUs;
  state.roundOfEarlyComparison = null;
  state.convergenceLadder.forgetRounds();
}

/** Ends the pause between two series. */
export function resumeHeldRounds(state: SourceState): void {
  if (state.phase === 'precopy' && state.pendingOperation === null) startNextRound(state);
}

/** Called when a transfer opens: after an agent restart the copy is not known to be current. */
export function resetDowntimePrediction(state: SourceState): void {
  if (state.hold === null) return;
  state.hold.downtimeMs = null;
  beginRoundSeries(state, state.hold, state.nowUs);
}

export function cutOverIfDue(state: SourceState, wallMs: number): void {
  const { hold } = state;
  const { cutoverAt = Number.POSITIVE_INFINITY } = state.options.parameters;
  if (hold === null || !hold.phases.is('holding') || state.predictedDowntimeMs === null) return;
  if (wallMs >= cutoverAt && state.nowUs >= hold.cutoverRetryAtUs) onCutoverRequested(state);
}

/** Handles a request to cut over. It is answered by the effect `cutoverAnswered`. */
export function onCutoverRequested(state: SourceState): void {
  const { hold } = state;
  const { migrationId } = state.options.parameters;
  if (hold === null) return answerCutoverRequest(state, failed(notHeldError(migrationId)));
  if (state.pendingAbortError !== null)
    return answerCutoverRequest(state, failed(state.pendingAbortError));
  if (!hold.isHeld) return answerCutoverRequest(state, succeeded(undefined));
  if (!hold.phases.is('holding')) return;
  hold.lastCutoverError = null;
  hold.cutoverRequestedAtUs = state.nowUs;
  // The migration's first checks are still to come.
  const isBeforeInitialPreflight =
    state.phase === 'idle' || (state.phase === 'proposing' && !state.isReattaching);
  if (isBeforeInitialPreflight) return beginCutover(state, hold);
  hold.phases.enter('preflight');
  if (!state.isLinkUp) return refuseCutover(state, hold, peerUnreachableError(state.options.to));
  state.emit({ type: 'recheck' });
  // Catch up with the VM while the checks run.
  resumeHeldRounds(state);
}

export function onPreflightRecheckDone(state: SourceState, outcome: Outcome<void>): void {
  const { hold } = state;
  if (hold === null || state.pendingAbortError !== null) return;
  if (!outcome.ok) return refuseCutover(state, hold, outcome.error);
  // A destination that is still preparing is making the same check now.
  if (state.phase !== 'precopy') return confirmCutoverInLog(state, hold);
  if (!state.isLinkUp) return refuseCutover(state, hold, peerUnreachableError(state.options.to));
  hold.phases.enter('admitting');
  hold.admissionRecheckSerial += 1;
  state.send({ type: 'recheck', serial: hold.admissionRecheckSerial });
  state.setTimer('recheck', ADMISSION_RECHECK_TIMEOUT_US);
}

export function onAdmissionRecheckDone(
  state: SourceState,
  serial: number,
  outcome: Outcome<void>,
): void {
  const { hold } = state;
  if (
    !hold?.phases.is('admitting') ||
    serial !== hold.admissionRecheckSerial ||
    state.pendingAbortError !== null
  )
    return;
  state.cancelTimer('recheck');
  if (outcome.ok) confirmCutoverInLog(state, hold);
  else refuseCutover(state, hold, outcome.error);
}

/** Stops waiting for the destination's check, if a cutover does. */
export function abandonAdmissionRecheck(state: SourceState, cause: DwcpError): void {
  onAdmissionRecheckDone(state, state.hold?.admissionRecheckSerial ?? 0, failed(cause));
}

function confirmCutoverInLog(state: SourceState, hold: HeldMigrationState): void {
  hold.phases.enter('confirming');
  const command = buildPrepareCommand(state);
  state.emit({ type: 'propose', token: 'cutover', command, timeoutMs: LOG_CONFIRM_TIMEOUT_MS });
}

export function onCutoverLogCheckDone(state: SourceState, outcome: Outcome<OwnershipAnswer>): void {
  const { hold } = state;
  if (hold === null || state.pendingAbortError !== null) return;
  if (!outcome.ok) return refuseCutover(state, hold, outcome.error);
  if (!outcome.value.ok)
    return abortUnlessIrreversible(state, prepareRefusedError(state, outcome.value));
  if (!state.isLinkUp) return refuseCutover(state, hold, peerUnreachableError(state.options.to));
  beginCutover(state, hold);
}

function beginCutover(state: SourceState, hold: HeldMigrationState): void {
  hold.phases.enter('cuttingOver');
  state.logDecision('cutover', 'the cutover begins');
  if (state.phase === 'precopy') state.progressText = 'cutting over';
  answerCutoverRequest(state, succeeded(undefined));
  resumeHeldRounds(state);
}

function refuseCutover(state: SourceState, hold: HeldMigrationState, cause: DwcpError): void {
  answerCutoverRequest(state, failed(recordFailedCutover(state, hold, cause)));
}

/** Gives up a cutover that has not paused the VM yet. False if the migration cannot be held again. */
export function tryReturnToHold(state: SourceState, cause: DwcpError): boolean {
  const { hold } = state;
  if (hold === null || hold.isHeld || !COPYING_PHASES.has(state.phase)) return false;
  recordFailedCutover(state, hold, cause);
  liftThrottle(state);
  beginRoundSeries(state, hold, state.nowUs);
  return true;
}

function recordFailedCutover(
  state: SourceState,
  hold: HeldMigrationState,
  cause: DwcpError,
): DwcpError {
  const { guestName, migrationId } = state.options.parameters;
  const locationHint = `"${guestName}" stays at the source, and migration ${migrationId} is still held.`;
  const hint = cause.hint === null ? locationHint : `${locationHint} ${cause.hint}`;
  hold.phases.enter('holding');
  hold.lastCutoverError = new DwcpError(cause.code, `no cutover: ${cause.message}`, {
    hint,
    cause,
  });
  hold.cutoverRequestedAtUs = null;
  hold.cutoverRetryAtUs = state.nowUs + CUTOVER_RETRY_US;
  state.logDecision('holding', `the migration is held again: ${hold.lastCutoverError.message}`);
  return hold.lastCutoverError;
}

function answerCutoverRequest(state: SourceState, outcome: Outcome<void>): void {
  state.emit({ type: 'cutoverAnswered', outcome });
}

/**
 * Ends a held migration that the log no longer lists, for example because another host has claimed
 * the VM. An applied state may be a replay of old entries, so the log is asked first.
 */
export function onOwnershipAppliedWhileHeld(state: SourceState, vm: VmOwnership | null): void {
  const { hold } = state;
  if (hold === null || hold.isConfirmingInLog || !COPYING_PHASES.has(state.phase)) return;
  if (vm?.migration?.migrationId === state.options.parameters.migrationId) return;
  hold.isConfirmingInLog = true;
  state.emit({
    type: 'propose',
    token: 'held',
    command: buildPrepareCommand(state),
    timeoutMs: null,
  });
}

export function onHeldMigrationLogCheckDone(
  state: SourceState,
  outcome: Outcome<OwnershipAnswer>,
): void {
  if (state.hold !== null) state.hold.isConfirmingInLog = false;
  if (outcome.ok && !outcome.value.ok)
    abortUnlessIrreversible(state, prepareRefusedError(state, outcome.value));
}

export function notHeldError(migrationId: string): DwcpError {
  return new DwcpError('ERR_DWCP_GUEST_STATE', `migration ${migrationId} is not held`, {
    hint: 'It switches over by itself. See its progress with: dwcp migrations',
  });
}
