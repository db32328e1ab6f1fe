/**
 * Handles a link that breaks before the source has told the destination that the VM is frozen.
 * Copying pauses, and unacknowledged data is kept for resending. The migration continues when the
 * same peer process reconnects. A link that has lost all its data connections counts as broken.
 *
 * The source waits up to `resumeGraceMs` while the VM runs, and at most the allowed downtime while
 * the VM is stopped. The wait ends at once if the peer's certificate is refused.
 */
import { DwcpError } from '../../../util/errors.ts';
import { StartOverError } from '../errors.ts';
import { keepsPagesOnAgentRestart, survivesAgentRestart } from '../types.ts';
import { abortUnlessIrreversible } from './abort.ts';
import { abandonEarlyComparison } from './early-comparison.ts';
import { announceVmFrozen } from './freeze.ts';
import { tryReturnToHold } from './hold.ts';
import { reattachAfterRestart, repeatHashRequests, restartCopyFromScratch } from './reattach.ts';
import { startNextRound } from './rounds.ts';
import { peerUnreachableError, type SourceState } from './state.ts';
import { liftThrottle } from './throttling.ts';
import type { SourcePhase } from './types.ts';

/** Each new start sends all memory again, so a destination QEMU that always dies ends the migration. */
const START_OVERS_MAX = 3;

/** The phases that wait for a broken link to recover. Earlier phases have no progress to lose. */
const PHASES_SURVIVING_LINK_OUTAGE: ReadonlySet<SourcePhase> = new Set([
  'opening',
  'precopy',
  'reattaching',
  'stopAndCopy',
  'awaitLoaded',
  'freezing',
  'persistingFreeze',
]);

/**
 * The phases in which the source has reported that all memory is sent (the `copied` message). A
 * broken link may have lost that message, so it is sent again after a reconnect.
 */
const PHASES_AFTER_FINAL_COPY: ReadonlySet<SourcePhase> = new Set([
  'awaitLoaded',
  'freezing',
  'persistingFreeze',
]);

/** The time that a peer with a revoked certificate gets to reconnect with a new certificate. */
const CERTIFICATE_RENEWAL_GRACE_MS = 15_000;

export function onLinkInterrupted(state: SourceState, error: DwcpError, isRefusal = false): void {
  if (isRefusal || !canWaitForLink(state) || reconnectGraceMs(state) === 0)
    return abortUnlessIrreversible(state, error);
  // The link is down already: only the reason changes.
  if (state.linkOutage !== null) {
    state.linkOutage = { ...state.linkOutage, error };
    return;
  }
  state.linkOutage = { sinceUs: state.nowUs, error };
  state.linkOutageCount += 1;
  abandonEarlyComparison(state);
  liftThrottle(state);
  tryReturnToHold(state, error);
  state.isRoundInterrupted = true;
  state.logDecision(
    'interrupted',
    `the migration waits up to ${formatSeconds(reconnectGraceMs(state))} s for its link: ${error.message}`,
  );
  setReconnectGraceTimer(state);
}

/**
 * Sets how long to wait for a broken link to recover. Called again when the VM is paused, because
 * waiting then counts as downtime and gets a shorter limit.
 */
export function setReconnectGraceTimer(state: SourceState): void {
  if (state.linkOutage !== null) state.setTimer('grace', reconnectGraceMs(state) * 1000);
}

export function onReconnectGraceExpired(state: SourceState): void {
  const { linkOutage } = state;
  // If only the data connection is lost, the destination's answers can still lead to `strictVerify`.
  if (linkOutage === null || !(canWaitForLink(state) || state.phase === 'strictVerify')) return;
  const { to } = state.options;
  const what = `the link to ${to} was down for ${formatSeconds((state.nowUs - linkOutage.sinceUs) / 1000)} s`;
  const graceLimitText =
    state.hold === null ? 'migrations.resumeGraceMs' : 'what a held migration waits';
  const exceededLimitText = state.vmPausedAtUs === null ? graceLimitText : 'the downtime limit';
  const awaitsNewCertificate = linkOutage.error.code === 'ERR_DWCP_IDENTITY';
  const code = awaitsNewCertificate ? 'ERR_DWCP_IDENTITY' : 'ERR_DWCP_PEER_UNREACHABLE';
  const error = new DwcpError(code, `${what}: ${linkOutage.error.message}`, {
    hint: `The outage exceeded ${awaitsNewCertificate ? 'the time allowed for a new certificate' : exceededLimitText}. Start the migration again once ${to} is connected.`,
    cause: linkOutage.error,
  });
  abortUnlessIrreversible(state, error);
}

/** The link is back. Messages may have been lost, so both sides repeat their last step. */
export function onLinkRestored(state: SourceState, peerRestarted: boolean): void {
  const { linkOutage } = state;
  if (linkOutage === null || !canWaitForLink(state)) return;
  state.linkOutage = null;
  state.cancelTimer('grace');
  // This agent restarted and must first check the migration in the replicated log.
  if (state.phase === 'proposing') return;
  if (peerRestarted || state.isTransferLost) {
    return canSurviveAgentRestart(state)
      ? reattachAfterRestart(state)
      : abortUnlessIrreversible(state, peerUnreachableError(state.options.to));
  }
  if (state.phase === 'reattaching') return repeatHashRequests(state);
  const linkOutageMs = (state.nowUs - linkOutage.sinceUs) / 1000;
  state.logDecision(
    'resumed',
    `the migration continues; the link was down for ${formatSeconds(linkOutageMs)} s`,
  );
  state.send({ type: 'reattach' });
  if (PHASES_AFTER_FINAL_COPY.has(state.phase)) state.send({ type: 'copied' });
  if (state.phase === 'persistingFreeze' && state.isFreezeRecordDurable) announceVmFrozen(state);
  if (state.phase === 'precopy' && state.pendingOperation === null) startNextRound(state);
}

function canWaitForLink({ phase, isReattaching }: SourceState): boolean {
  return PHASES_SURVIVING_LINK_OUTAGE.has(phase) || (phase === 'proposing' && isReattaching);
}

/**
 * Whether the migration can survive an agent restart in this phase. A paused VM cannot wait that
 * long.
 */
function canSurviveAgentRestart({ phase, options }: SourceState): boolean {
  return (
    survivesAgentRestart(options.parameters) && (phase === 'precopy' || phase === 'reattaching')
  );
}

/**
 * Whether the broken link to the destination caused `error`; if so, marks the transfer as lost. The
 * error code alone does not tell, because QEMU may report its broken migration stream first. The
 * loss of the destination QEMU starts the copy over, whether or not the link is down too.
 */
export function tryRecoverFromTransferError(state: SourceState, error: DwcpError): boolean {
  // A late report from the transfer that is being closed to make way for a new one.
  if (state.phase === 'reattaching' && state.pendingOperation === 'abortGuest') return true;
  if (error instanceof StartOverError && state.pendingAbortError === null) {
    const mayStartOver = state.phase === 'precopy' && state.startOverCount < START_OVERS_MAX;
    if (mayStartOver) restartCopyFromScratch(state, error.message);
    if (state.phase === 'reattaching') return true;
  }
  if (state.linkOutage === null || !canSurviveAgentRestart(state)) return false;
  const isUnreachableError = error.code === 'ERR_DWCP_PEER_UNREACHABLE';
  if (!isUnreachableError && keepsPagesOnAgentRestart(state.options.parameters)) return false;
  state.isTransferLost = true;
  return true;
}

/** The progress line's text while the link is down; otherwise null. */
export function describeLinkOutage(state: SourceState, nowUs: number): string | null {
  if (state.linkOutage === null || !canWaitForLink(state)) return null;
  const downSecondsText = formatSeconds((nowUs - state.linkOutage.sinceUs) / 1000);
  return `link to ${state.options.to} is down for ${downSecondsText} s of ${formatSeconds(reconnectGraceMs(state))} s`;
}

function reconnectGraceMs(state: SourceState): number {
  const awaitsNewCertificate = state.linkOutage?.error.code === 'ERR_DWCP_IDENTITY';
  const { resumeGraceMs: configuredGraceMs } = state.options.parameters;
  const resumeGraceMs = awaitsNewCertificate
    ? Math.min(configuredGraceMs, CERTIFICATE_RENEWAL_GRACE_MS)
    : configuredGraceMs;
  const { maxDowntimeMs } = state.convergenceLadder;
  return state.vmPausedAtUs === null ? resumeGraceMs : Math.min(resumeGraceMs, maxDowntimeMs);
}

function formatSeconds(ms: number): string {
  return ms < 10_000 ? (ms / 1000).toFixed(1) : (ms / 1000).toFixed(0);
}
