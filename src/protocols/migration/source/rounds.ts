/** Starts the next pre-copy round if the link is up. */
import type { SourceState } from './state.ts';

/** Rounds pause while the link is down, because their pages could not be sent. */
export function nextRound(state: SourceState): void {
  if (state.cut !== null) return;
  state.busy = 'round';
  state.emit({ type: 'round' });
}
