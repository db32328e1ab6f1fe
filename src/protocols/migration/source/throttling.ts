/** Lifts the throttle while no round can use it, and eases one that keeps the guest from answering. */
import { RESPONSIVE_PERCENT_MAX } from '../throttle.ts';
import type { SourceState } from './state.ts';

/** How long in all a migration may take more than `RESPONSIVE_PERCENT_MAX`. */
const UNRESPONSIVE_US_MAX = 60_000_000;

export function onMeasureTaken(state: SourceState): void {
  const { percent } = state.convergenceLadder.throttle;
  state.throttleMeter.set(percent, state.nowUs);
  if (percent <= RESPONSIVE_PERCENT_MAX) return;
  state.setTimer('throttle', Math.max(0, UNRESPONSIVE_US_MAX - state.throttleMeter.unresponsiveUs));
}

/** Does not wait for the round's end, because a large VM's round can take many minutes. */
export function onUnresponsiveTooLong(state: SourceState): void {
  const ladder = state.convergenceLadder;
  // After a measure, `onMeasureTaken` sets the timer again.
  if (state.phase !== 'precopy' || state.pendingOperation === 'help') return;
  if (ladder.throttle.percent <= RESPONSIVE_PERCENT_MAX) return;
  const why = `the most after ${UNRESPONSIVE_US_MAX / 1e6} s above that`;
  state.logDecision('helped', ladder.onThrottleLimited(RESPONSIVE_PERCENT_MAX, why));
  state.throttleMeter.set(RESPONSIVE_PERCENT_MAX, state.nowUs);
  state.emit({ type: 'easeThrottle', percent: RESPONSIVE_PERCENT_MAX });
}

/** An operator's cutover may try everything that earlier ones have used up. */
export function allowThrottleAgain(state: SourceState): void {
  state.convergenceLadder.throttle.allowAgain();
  state.throttleMeter.unresponsiveUs = 0;
}

/** Later rounds must prove again that the VM needs a throttle. */
export function liftThrottle(state: SourceState): void {
  const { throttle } = state.convergenceLadder;
  // `onConvergenceMeasureDone` comes back here. A VM that is being paused is released by its pause.
  if (state.pendingOperation === 'help' || state.vmPausedAtUs !== null) return;
  if (throttle.percent > 0) state.emit({ type: 'easeThrottle', percent: 0 });
  onThrottleEnded(state);
}

export function onThrottleEnded(state: SourceState): void {
  const { throttle } = state.convergenceLadder;
  throttle.onApplied(0);
  throttle.forgetRounds();
  state.throttleMeter.set(0, state.nowUs);
}
