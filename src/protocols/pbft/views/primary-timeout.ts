/**
 * Runs the view change timer for the oldest pending request, and only while there is one. A busy
 * cluster thus keeps its primary, but a primary that ignores one host's requests is replaced.
 */
import type { PbftState } from '../state.ts';
import { viewTimeoutUs } from './view-change.ts';

export function awaitOldest(state: PbftState): void {
  if (!state.active || state.isListener) return;
  const { waitingFor } = state;
  const isUnchanged =
    waitingFor === null
      ? state.pending.size === 0
      : !state.machine.isServed(waitingFor.member, waitingFor);
  if (isUnchanged) return;
  const [oldest] = state.pending;
  if (oldest === undefined) {
    state.emit({ type: 'cancelTimer', id: 'view' });
    state.waitingFor = null;
    return;
  }
  const [member, { request }] = oldest;
  state.waitingFor = { member, number: request.number };
  state.setTimer('view', viewTimeoutUs(state));
}
