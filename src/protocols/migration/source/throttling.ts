/** Lifts the throttle while no round can use it. */
import type { SourceState } from './state.ts';

/** Later rounds must prove again that the VM needs a throttle. */
export function liftThrottle(state: SourceState): void {
  const { throttle } = state.convergenceLadder;
  // `onConvergenceMeasureDone` comes back here. A VM that is being paused is released by its pause.
  if (state.pendingOperation === 'help' || state.vmPausedAtUs !== null) return;
  if (throttle.percent > 0) state.emit({ type: 'liftThrottle' });
  onThrottleEnded(state);
}

export function onThrottleEnded(state: SourceState): void {
  const { throttle } = state.convergenceLadder;
  throttle.onApplied(0);
  throttle.forgetRounds();
  state.throttleMeter.set(0, state.nowUs);
}
