/**
 * Resumes the VM at the destination once this host owns it. After QEMU has been sent `cont`, the
 * resume is reported as failed only if QEMU refuses or dies. A false report could lead an operator
 * to resume the VM on the source as well.
 */
import type { DwcpError, Outcome } from '../../../util/errors.ts';
import { isRefusal } from '../../migration/errors.ts';
import { execute } from '../../vmm/machine.ts';
import { type ArrivalState, QEMU_GONE_TEXT } from './arrival-state.ts';
import { forwardVmLoadedMessage, onPostcopyContReply, onRunningInPostcopy } from './postcopy.ts';

const CONT_RETRY_MS = 1_000;
const IMAGE_LOCK_RETRIES_MAX = 30;

export function resume(state: ArrivalState): void {
  state.isResumeRequested = true;
  if (state.loadRequestProgress === 'unasked') state.imageLockRetriesLeft = IMAGE_LOCK_RETRIES_MAX;
  if (state.hasGivenUp) {
    state.answerResumeRequest(QEMU_GONE_TEXT);
    return state.close();
  }
  // In post-copy this host can become the VM's owner while a crashed QEMU is being replaced. The
  // new QEMU is then resumed once it has started.
  if (state.phase.is('replacing')) return;
  // QEMU remembers an early `cont`, and runs once the device state has arrived.
  state.phase.enter(state.phase.is('loaded') ? 'resuming' : 'resumingEarly');
  state.emit(execute('cont', 'cont'));
  // Being asked to resume before being asked to finish loading means post-copy. The source QEMU
  // then waits for our QEMU's "VM loaded" message, even if it managed to finish by pre-copy. That
  // message has been held back so far, so forward it now.
  if (state.phase.is('resuming') && state.loadRequestProgress === 'unasked')
    forwardVmLoadedMessage(state);
}

export function onContReply(state: ArrivalState, outcome: Outcome<unknown>): void {
  if (!state.phase.is('resuming', 'resumingEarly')) return;
  if (!outcome.ok) {
    if (isRefusal(outcome.error) && !shouldRetryForImageLock(state, outcome.error))
      return state.giveUp(outcome.error, !state.isWhole);
    // A timeout is not a refusal: a QEMU with slow disks may not answer for minutes.
    const retryTimer = { type: 'setTimer', tag: 'cont', afterMs: CONT_RETRY_MS } as const;
    return state.emit(retryTimer, { type: 'checkAlive' });
  }
  if (state.phase.is('resuming')) return onVmRunning(state);
  onPostcopyContReply(state);
}

/**
 * In post-copy the source QEMU is not frozen, so it takes its image locks back if its agent dies.
 * The next agent gives them up again.
 */
function shouldRetryForImageLock(state: ArrivalState, { message }: DwcpError): boolean {
  if (state.imageLockRetriesLeft === 0 || !/Failed to get .*lock/.test(message)) return false;
  state.imageLockRetriesLeft -= 1;
  return true;
}

export function retryCont(state: ArrivalState): void {
  if (state.phase.is('resuming', 'resumingEarly')) state.emit(execute('cont', 'cont'));
}

/** QEMU's RESUME event. It precedes the answer to `cont`, by a long time on a busy host. */
export function onResumeEvent(state: ArrivalState): void {
  if (state.phase.is('resuming')) return onVmRunning(state);
  if (state.phase.is('resumingEarly')) onRunningInPostcopy(state);
}

function onVmRunning(state: ArrivalState): void {
  state.announceOnNetwork();
  state.emit({ type: 'keepDigests' });
  state.close();
  state.emit({ type: 'settle' });
}

/**
 * Called after the attempt to record in the run directory that the migration is over. Reports the
 * resume as successful even if the record failed, because the VM runs either way.
 */
export function onCompletionRecorded(state: ArrivalState, outcome: Outcome<unknown>): void {
  if (!outcome.ok) state.emit({ type: 'reportFailure', failure: outcome.error });
  state.answerResumeRequest(null);
}
