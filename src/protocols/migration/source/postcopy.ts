/**
 * The last step of the ladder: the guest runs at the destination before all of its memory is there.
 * Stop, fence record and commit happen as in any other move; only then does QEMU start post-copy.
 * No abort is possible afterwards, and losing either host loses the guest. The source's QEMU only
 * serves pages, and is killed once the last page has arrived.
 *
 *   precopy -> fencing (by its run state) -> fencePersisting -> fenced -> switching -> postcopy -> releasing
 */
import { DwcpError, type Outcome, succeeded } from '../../../util/errors.ts';
import { ASK_AGAIN_US, askPeer, awaitRunning, unconfirmed } from './confirmation.ts';
import { limitWait } from './interruption.ts';
import { destroySource } from './settlement.ts';
import type { SourceState } from './state.ts';

/** Stops the guest by its run state. The process is not frozen, because it must serve pages. */
export function beginPostcopy(state: SourceState, reason: string): void {
  state.isPostcopy = true;
  state.stoppedAtUs = state.nowUs;
  state.enter('fencing', reason);
  limitWait(state);
  state.busy = 'fence';
  state.emit({ type: 'stopForPostcopy' });
}

/** This host applied the commit: the point of no return of the memory, too. */
export function startPostcopy(state: SourceState): void {
  const { to } = state.options;
  state.enter('switching', `${to} owns the guest, its devices are on their way`);
  state.note('postcopy', 'losing either host now loses the guest');
  state.busy = 'postcopy';
  state.emit({ type: 'postcopy' });
  if (state.options.isRestored) askPeer(state);
  if (state.peerResumed) runsThere(state);
}

/** The destination has confirmed the resume. The copy here is stale and must never run again. */
export function runsThere(state: SourceState): void {
  const { to } = state.options;
  state.failure = null;
  if (state.isWhole) return destroySource(state);
  state.enter('postcopy', `the guest runs at ${to} and gets the rest of its memory from here`);
  // A break from before the confirmation is handled again in the new phase.
  if (state.shortBecause !== null) broken(state, state.shortBecause);
}

export function postcopyDone(state: SourceState, outcome: Outcome<void>): void {
  if (!outcome.ok) return broken(state, outcome.error);
  state.isWhole = true;
  state.note('postcopy', 'the last page is at the destination');
  if (state.phase === 'postcopy') return destroySource(state);
  if (state.phase === 'switching') awaitRunning(state);
}

/** The post-copy stream or one of its ends failed. Neither host resumes a guest because of that. */
export function broken(state: SourceState, error: DwcpError): void {
  state.shortBecause = error;
  if (state.phase === 'switching') {
    state.setTimer('outcome', ASK_AGAIN_US);
    return unconfirmed(state, error.message);
  }
  if (state.phase !== 'postcopy' || wholeAfterAll(state)) return;
  state.setTimer('outcome', ASK_AGAIN_US);
  const { terms, to } = state.options;
  const message = `"${terms.guestName}" runs at ${to} without all of its memory: ${error.message}`;
  const hint =
    'What is missing there is in the stopped process here, which is kept. It is lost if that host or this one is.';
  state.failure = new DwcpError('ERR_DWCP_GUEST_FAILED', message, { hint });
  state.enter('postcopy', `${message}. ${hint}`);
}

/**
 * Completes a broken post-copy if the destination reports that it has all pages. The receiver
 * closes after the last page, so a cut link can lose just the final acknowledgement.
 */
export function wholeAfterAll(state: SourceState): boolean {
  if (state.shortBecause === null || !state.isWholeThere) return false;
  state.failure = null;
  // The post-copy operation will never complete.
  if (state.busy === 'postcopy') state.busy = null;
  postcopyDone(state, succeeded(undefined));
  return true;
}

export function askWhetherWhole(state: SourceState): void {
  askPeer(state);
  state.setTimer('outcome', ASK_AGAIN_US);
}

/** The link is back. Pages resume by themselves, but QEMU's return path may have lost bytes. */
export function goOn(state: SourceState): void {
  state.send({ type: 'reattach' });
  askPeer(state);
}

/**
 * Whether the guest has run at the destination while pages are missing: no host has a whole copy.
 */
export function isShort({ isPostcopy, isWhole, peerResumed }: SourceState): boolean {
  return isPostcopy && peerResumed && !isWhole;
}
