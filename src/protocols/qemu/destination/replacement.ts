/**
 * Replaces a destination QEMU that died during a migration. On the direct path the received pages
 * stay in shared RAM files. Pages of QEMU's stream die with the process, so the source starts over.
 */
import type { DwcpError, Outcome } from '../../../util/errors.ts';
import { START_OVER } from '../../vmm/return-path.ts';
import { type ArrivalState, GONE_TEXT } from './arrival-state.ts';
import type { Failure } from './arrival-types.ts';
import { resume } from './resume.ts';

/** How often a crashed destination QEMU is replaced. RAM that it leaves behind is worth more tries. */
const REPLACEMENTS_MAX = { onNewRam: 3, onKeptRam: 16 };

/**
 * Whether a dead QEMU can be replaced. Device state is sent only once, so none of it may have gone
 * to that QEMU.
 */
export function mayReplace(state: ArrivalState, isRepeatable: boolean): boolean {
  const { isDirect, keepsPages } = state.options;
  if (!state.phase.is('starting', 'receiving', 'replacing') || !isRepeatable) return false;
  // When dwcp copies the RAM itself (`isDirect`), QEMU can be replaced only until it is asked to
  // load the VM. By then the source has sent the device state, even if it has not arrived yet.
  return !isDirect || (keepsPages && state.load === 'unasked');
}

export function replace(state: ArrivalState): void {
  if (state.phase.is('replacing')) return;
  state.phase.enter('replacing');
  relaunch(state, GONE_TEXT);
}

/** The source's new start brings a new QEMU, so none is started here. */
export function askToStartOver(state: ArrivalState): void {
  // A source that has sent everything has paused the VM, and no longer starts over.
  if (state.load !== 'unasked') return state.giveUp(GONE_TEXT);
  if (!state.awaitsStartOver) state.emit({ type: 'sendReturn', bytes: START_OVER });
  state.awaitsStartOver = true;
}

function relaunch(state: ArrivalState, lastFailure: Failure): void {
  const most = REPLACEMENTS_MAX[state.options.keepsPages ? 'onKeptRam' : 'onNewRam'];
  if (state.replacements === most) return state.giveUp(lastFailure);
  state.replacements += 1;
  state.emit({ type: 'relaunch' });
}

export function onRelaunched(
  state: ArrivalState,
  outcome: Outcome<unknown>,
  isRepeatable: boolean,
): void {
  if (state.phase.is('closing')) return finishClosing(state);
  if (!outcome.ok) return tryAgain(state, outcome.error);
  // Device state that the source sent during the restart went to the dead QEMU and is lost.
  if (!mayReplace(state, isRepeatable)) return state.giveUp(GONE_TEXT);
  state.returnPath.onQemuReplaced();
  state.emit({ type: 'reconnect' });
}

export function onReconnected(state: ArrivalState, outcome: Outcome<unknown>): void {
  if (!outcome.ok) return tryAgain(state, outcome.error);
  const isFirst = state.phase.is('starting');
  state.phase.enter('receiving');
  state.emit(isFirst ? { type: 'reportStarted' } : { type: 'reportReplaced', failure: GONE_TEXT });
  if (state.isResumeRequested) resume(state);
}

function tryAgain(state: ArrivalState, error: DwcpError): void {
  // Another QEMU would not help if the link is closed, or if the first one refused the VM.
  if (error.code === 'ERR_DWCP_CLOSED' || state.phase.is('starting')) state.giveUp(error);
  else relaunch(state, error);
}

function finishClosing(state: ArrivalState): void {
  state.phase.enter('closed');
  state.emit({ type: 'closeRam' });
  for (const ending of state.pendingEndRequests) state.emit({ type: 'finish', how: ending });
}
