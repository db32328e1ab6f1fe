/**
 * How long the primary may take: counted for one request at a time, the one that waits longest, and
 * only while there is one. So a busy group keeps its primary, and one that leaves somebody out loses it.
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
