/**
 * Post-copy on the destination. The commit precedes the memory, so QEMU is told to run the VM as
 * soon as it has the device state. From then on the VM may start at any moment, so the resume is
 * reported as failed only once that is impossible.
 */
import { execute } from '../machine.ts';
import type { ArrivalState } from './arrival-state.ts';
import type { Failure } from './arrival-types.ts';

/** How long QEMU gets, after the stream broke, to load device state that had already arrived. */
const RUN_WITHIN_MS = 5_000;

export function earlyContAnswered(state: ArrivalState): void {
  if (state.earlyCont === 'repeated') return runsEarly(state);
  state.earlyCont = 'answered';
  passLoaded(state);
  repeatIfCompleted(state);
}

/**
 * Repeats `cont` if needed. The source QEMU finishes by pre-copy if the remaining memory fits its
 * downtime limit. The destination then adopts the source's paused run state and forgets the early
 * `cont`.
 */
export function repeatIfCompleted(state: ArrivalState): void {
  if (!state.isCompleted || state.earlyCont !== 'answered') return;
  state.earlyCont = 'repeated';
  state.emit(execute('cont', 'cont'));
}

export function runsEarly(state: ArrivalState): void {
  state.phase.enter('postcopy');
  passLoaded(state);
  state.emit({ type: 'settle' });
  if (state.isWhole && state.load === 'answered') state.close();
  else if (state.earlyFailure !== null) state.report(state.earlyFailure);
}

/** Delays reporting a failure until it is known whether the VM runs. */
export function brokeEarly(state: ArrivalState, failure: Failure): void {
  if (state.earlyFailure !== null) return;
  state.earlyFailure = failure;
  state.emit({ type: 'setTimer', tag: 'lastChance', afterMs: RUN_WITHIN_MS });
}

/**
 * Kills QEMU before reporting that the VM does not run, because QEMU still remembers the `cont` and
 * could start it.
 */
export function lastChancePassed(state: ArrivalState): void {
  // A QEMU that has all memory needs no stream.
  if (!state.phase.is('resumingEarly') || state.isCompleted) return;
  state.phase.enter('killing');
  state.emit({ type: 'kill', tag: 'kill' });
}

/**
 * Forwards the withheld "loaded" message. The VM can no longer return to its source, so the source
 * QEMU may finish.
 */
export function passLoaded(state: ArrivalState): void {
  const withheld = state.returnPath.letGo();
  if (withheld.byteLength > 0) state.emit({ type: 'sendReturn', bytes: withheld });
}
