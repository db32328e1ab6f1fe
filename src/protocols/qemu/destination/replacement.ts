/**
 * Replaces a destination QEMU that died during a migration. On the direct path the received pages
 * stay in shared RAM files. Pages of QEMU's stream die with the process, so the source starts over.
 */
import type { DwcpError, Outcome } from '../../../util/errors.ts';
import { START_OVER_MESSAGE } from '../../vmm/return-path.ts';
import { type ArrivalState, QEMU_GONE_TEXT } from './arrival-state.ts';
import type { ArrivalFailure } from './arrival-types.ts';
import { resume } from './resume.ts';

/** How often a crashed destination QEMU is replaced. RAM that it leaves behind is worth more tries. */
const QEMU_REPLACEMENTS_MAX = { onNewRam: 3, onKeptRam: 16 };

/**
 * Whether a dead QEMU can be replaced. Device state is sent only once, so none of it may have gone
 * to that QEMU.
 */
export function mayReplaceQemu(state: ArrivalState, canFeedReplacement: boolean): boolean {
  const { isDirect, ramOutlivesQemu } = state.options;
  if (!state.phase.is('starting', 'receiving', 'replacing') || !canFeedReplacement) return false;
  // When dwcp copies the RAM itself (`isDirect`), QEMU can be replaced only until it is asked to
  // load the VM. By then the source has sent the device state, even if it has not arrived yet.
  return !isDirect || (ramOutlivesQemu && state.loadRequestProgress === 'unasked');
}

export function replaceQemu(state: ArrivalState): void {
  if (state.phase.is('replacing')) return;
  state.phase.enter('replacing');
  relaunchQemu(state, QEMU_GONE_TEXT);
}

/** The source's new start brings a new QEMU, so none is started here. */
export function askSourceToStartOver(state: ArrivalState): void {
  // A source that has sent everything has paused the VM, and no longer starts over.
  if (state.loadRequestProgress !== 'unasked') return state.giveUp(QEMU_GONE_TEXT);
  if (!state.awaitsStartOver) state.emit({ type: 'sendReturn', bytes: START_OVER_MESSAGE });
  state.awaitsStartOver = true;
}

function relaunchQemu(state: ArrivalState, lastFailure: ArrivalFailure): void {
  const replacementsMax =
    QEMU_REPLACEMENTS_MAX[state.options.ramOutlivesQemu ? 'onKeptRam' : 'onNewRam'];
  if (state.qemuReplacementCount === replacementsMax) return state.giveUp(lastFailure);
  state.qemuReplacementCount += 1;
  state.emit({ type: 'relaunch' });
}

export function onRelaunched(
  state: ArrivalState,
  outcome: Outcome<unknown>,
  canFeedReplacement: boolean,
): void {
  if (state.phase.is('closing')) return closeRamAndFinish(state);
  if (!outcome.ok) return relaunchOrGiveUp(state, outcome.error);
  // Device state that the source sent during the restart went to the dead QEMU and is lost.
  if (!mayReplaceQemu(state, canFeedReplacement)) return state.giveUp(QEMU_GONE_TEXT);
  state.returnPath.onQemuReplaced();
  state.emit({ type: 'reconnect' });
}

export function onStreamConnectedToQemu(state: ArrivalState, outcome: Outcome<unknown>): void {
  if (!outcome.ok) return relaunchOrGiveUp(state, outcome.error);
  const isFirstQemu = state.phase.is('starting');
  state.phase.enter('receiving');
  state.emit(
    isFirstQemu ? { type: 'reportStarted' } : { type: 'reportReplaced', failure: QEMU_GONE_TEXT },
  );
  if (state.isResumeRequested) resume(state);
}

function relaunchOrGiveUp(state: ArrivalState, error: DwcpError): void {
  // Another QEMU would not help if the link is closed, or if the first one refused the VM.
  if (error.code === 'ERR_DWCP_CLOSED' || state.phase.is('starting')) state.giveUp(error);
  else relaunchQemu(state, error);
}

function closeRamAndFinish(state: ArrivalState): void {
  state.phase.enter('closed');
  state.emit({ type: 'closeRam' });
  for (const ending of state.pendingEndRequests) state.emit({ type: 'finish', how: ending });
}
