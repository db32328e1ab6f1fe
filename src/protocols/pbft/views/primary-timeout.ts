/**
 * Runs the view change timer for the oldest pending request, and only while there is one. A busy
 * cluster thus keeps its primary, but a primary that ignores one host's requests is replaced.
 */
import type { PbftState } from '../state.ts';
import { viewTimeoutUs } from './view-change.ts';

export function updateRequestTimer(state: PbftState): void {
  if (!state.isViewActive || state.isNonVoter) return;
  const { requestUnderViewTimer } = state;
  const isUnchanged =
    requestUnderViewTimer === null
      ? state.pendingRequests.size === 0
      : !state.machine.isExecuted(requestUnderViewTimer.member, requestUnderViewTimer);
  if (isUnchanged) return;
  const [oldest] = state.pendingRequests;
  if (oldest === undefined) {
    state.emit({ type: 'cancelTimer', id: 'view' });
    state.requestUnderViewTimer = null;
    return;
  }
  const [member, { request }] = oldest;
  state.requestUnderViewTimer = { member, number: request.number };
  state.setTimer('view', viewTimeoutUs(state));
}
