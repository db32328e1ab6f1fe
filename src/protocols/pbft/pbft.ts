/**
 * Practical Byzantine Fault Tolerance as a pure state machine. The replicas agree on an order of
 * requests as long as more than two thirds of them are correct. Each input returns effects, which
 * must be started in order.
 *
 * - receive: decodes incoming messages and has their signatures verified
 * - ordering: PRE-PREPARE, PREPARE, COMMIT
 * - execution: executes committed batches and returns results
 * - views/: view changes
 * - evidence/: detects and proves equivocation
 * - recovery/: checkpoints, restarts and catching up
 */

import { broadcastStatement, onPersisted, onSigned } from './broadcast.ts';
import { dispatchStatement } from './dispatch.ts';
import { executeCommitted } from './execution.ts';
import { proposeNextBatch } from './ordering.ts';
import { receive } from './receive.ts';
import { clusterActiveView, sendViewStatus, sendViewStatusTo } from './recovery/catch-up.ts';
import { restoreFromRecords } from './recovery/restore.ts';
import { PbftState } from './state.ts';
import type { Effect, Input, Pbft, PbftOptions } from './types.ts';
import { updateRequestTimer } from './views/primary-timeout.ts';
import { leaveView } from './views/view-change.ts';

export function createPbft(options: PbftOptions): Pbft {
  const state = new PbftState(options);
  restoreFromRecords(state, options.restored);
  return {
    step: (input, nowUs) => step(state, input, nowUs),
    status: () => ({
      view: state.view,
      active: state.isViewActive,
      stable: state.lowWatermark,
      executed: state.lastExecutedSequence,
      primary: state.primary,
      clusterActiveView: clusterActiveView(state),
      halted: state.haltReason,
      isCheckingRollback: state.isCheckingRollback,
      stuckReason: state.stallReason,
      pending: state.pendingRequests.size,
      waiting: state.ownRequests.count,
    }),
  };
}

function step(state: PbftState, input: Input, nowUs: number): readonly Effect[] {
  if (state.haltReason !== null) return [];
  state.begin(nowUs);
  if (input.type === 'persistFailed') return state.halt(input.reason);
  handleInput(state, input);
  if (!state.isCheckingRollback && state.haltReason === null) runPendingWork(state);
  return state.finish();
}

function handleInput(
  state: PbftState,
  input: Exclude<Input, { readonly type: 'persistFailed' }>,
): void {
  switch (input.type) {
    case 'start':
      return sendViewStatus(state);
    case 'message':
      return receive(state, input.from, input.message);
    case 'signed':
      return onSigned(state, input.id, input.signature);
    case 'verified':
      return state.verifier.onResults(input.id, input.valid);
    case 'persisted':
      return onPersisted(state, input.token);
    case 'timer':
      if (input.id === 'status') return sendViewStatus(state);
      state.emit({ type: 'suspected', member: state.primary, reason: 'slow or silent as primary' });
      return leaveView(state, state.view + 1, 'its primary took too long');
    case 'propose':
      return state.ownRequests.add(input.commands);
    case 'linkUp':
      state.peerViewStatuses.delete(input.member);
      return sendViewStatusTo(state, input.member);
  }
}

/** Runs after every input, and does all work that has become possible. */
function runPendingWork(state: PbftState): void {
  for (
    let signed = state.loopbackStatements.shift();
    signed !== undefined;
    signed = state.loopbackStatements.shift()
  ) {
    dispatchStatement(state, state.self, signed.body, signed.message);
  }
  executeCommitted(state);
  const request = state.ownRequests.take();
  if (request !== null) broadcastStatement(state, request);
  proposeNextBatch(state);
  updateRequestTimer(state);
}
