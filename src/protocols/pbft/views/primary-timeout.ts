/**
 * Runs the view change timer for the oldest pending request, and only while there is one. A busy
 * cluster thus keeps its primary, but a primary that ignores one host's requests is replaced.
 */
import type { PbftState } from '../state.ts';
import { viewTimeoutUs } from './view-change.ts';

export function updateRequestTimer(state: PbftState): void {
  if (!state.isViewActive || state.isNonVoter) return;
  const { awaitedRequest } = state;
  const isUnchanged =
    awaitedRequest === null
      ? state.pendingRequests.size === 0
      : !state.machine.isExecuted(awaitedRequest.member, awaitedRequest);
  if (isUnchanged) return;
  const [oldest] = state.pendingRequests;
  if (oldest === undefined) {
    state.emit({ type: 'cancelTimer', id: 'view' });
    state.awaitedRequest = null;
    return;
  }
  const [member, { request }] = oldest;
  state.awaitedRequest = { member, number: request.number };
  state.setTimer('view', viewTimeoutUs(state));
}
