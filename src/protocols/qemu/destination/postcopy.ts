/**
 * Post-copy at the destination. The commit comes before the memory, so QEMU is told to run the VM as soon as it has the
 * device state. From then on it may start at any moment, and the resume fails only once it no longer can.
 */
import { execute } from '../machine.ts';
import type { ArrivalState } from './arrival-state.ts';
import type { Failure } from './arrival-types.ts';

/** The time that QEMU gets after a broken stream to load a device state that had already arrived. */
const RUN_WITHIN_MS = 5_000;

export function earlyContAnswered(state: ArrivalState): void {
  if (state.earlyCont === 'repeated') return runsEarly(state);
  state.earlyCont = 'answered';
  passLoaded(state);
  repeatIfCompleted(state);
}

/**
 * The source's QEMU finishes by pre-copy if the rest of the paused VM fits its downtime limit. The destination then
 * takes over that run state, and forgets the early `cont`.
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

/** Holds the failure back until it is known whether the VM runs. */
export function brokeEarly(state: ArrivalState, failure: Failure): void {
  if (state.earlyFailure !== null) return;
  state.earlyFailure = failure;
  state.emit({ type: 'setTimer', tag: 'lastChance', afterMs: RUN_WITHIN_MS });
}

/** QEMU still remembers the `cont`, so it is killed before anybody hears that the VM does not run. */
export function lastChancePassed(state: ArrivalState): void {
  // A QEMU that has all memory needs no stream.
  if (!state.phase.is('resumingEarly') || state.isCompleted) return;
  state.phase.enter('killing');
  state.emit({ type: 'kill', tag: 'kill' });
}

/** The VM cannot go back to its source any more, so the source's QEMU may finish. */
export function passLoaded(state: ArrivalState): void {
  const withheld = state.returnPath.letGo();
  if (withheld.byteLength > 0) state.emit({ type: 'sendReturn', bytes: withheld });
}
