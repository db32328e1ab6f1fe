/**
 * Post-copy on the destination. The migration is committed before all memory has arrived, so QEMU
 * is told to run the VM as soon as it has the device state. From then on the VM may start at any
 * moment, so resuming is reported as failed only once the VM can no longer start.
 */
import { execute } from '../../vmm/machine.ts';
import type { ArrivalState } from './arrival-state.ts';
import type { ArrivalFailure } from './arrival-types.ts';

/** How long QEMU gets, after the stream broke, to load device state that had already arrived. */
const LOAD_AFTER_BREAK_TIMEOUT_MS = 5_000;

export function onPostcopyContReply(state: ArrivalState): void {
  if (state.postcopyContProgress === 'repeated') return onRunningInPostcopy(state);
  state.postcopyContProgress = 'answered';
  forwardVmLoadedMessage(state);
  repeatContIfCompleted(state);
}

/**
 * Repeats `cont` if needed. The source QEMU finishes by pre-copy if the remaining memory fits its
 * downtime limit. The destination then adopts the source's paused run state and forgets the early
 * `cont`.
 */
export function repeatContIfCompleted(state: ArrivalState): void {
  if (!state.hasCompletedEvent || state.postcopyContProgress !== 'answered') return;
  state.postcopyContProgress = 'repeated';
  state.emit(execute('cont', 'cont'));
}

export function onRunningInPostcopy(state: ArrivalState): void {
  state.phase.enter('postcopy');
  forwardVmLoadedMessage(state);
  state.announceOnNetwork();
  state.emit({ type: 'settle' });
  if (state.isWhole && state.loadRequestProgress === 'answered') state.close();
  else if (state.deferredPostcopyFailure !== null) state.report(state.deferredPostcopyFailure);
}

/**
 * Handles a failure in post-copy after QEMU was told to run the VM. The VM may still start from
 * device state that has already arrived, so the report waits until that is known.
 */
export function onPostcopyFailure(state: ArrivalState, failure: ArrivalFailure): void {
  if (state.deferredPostcopyFailure !== null) return;
  state.deferredPostcopyFailure = failure;
  state.emit({ type: 'setTimer', tag: 'lastChance', afterMs: LOAD_AFTER_BREAK_TIMEOUT_MS });
}

/**
 * Called when the post-copy stream broke and the VM did not start in time. Kills QEMU before
 * reporting the failure, because QEMU still remembers the `cont` command and could start the VM
 * later.
 */
export function onPostcopyStartTimeout(state: ArrivalState): void {
  // Do not kill a QEMU that has already loaded all memory: it can run the VM without the stream.
  if (!state.phase.is('resumingEarly') || state.hasCompletedEvent) return;
  state.phase.enter('killing');
  state.emit({ type: 'kill', tag: 'kill' });
}

/**
 * Forwards the destination QEMU's "VM loaded" message, which was withheld until the commit, to the
 * source QEMU. The VM can no longer return to its source, so the source QEMU may now finish its
 * migration.
 */
export function forwardVmLoadedMessage(state: ArrivalState): void {
  const withheldMessage = state.returnPath.releaseLoadedMessage();
  if (withheldMessage.byteLength > 0) state.emit({ type: 'sendReturn', bytes: withheldMessage });
}
