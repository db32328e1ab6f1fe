/** Executes committed batches in sequence order, and takes a checkpoint every few batches. */
import { decodeBatch } from './batch.ts';
import { takeCheckpoint } from './recovery/checkpoint.ts';
import type { PbftState } from './state.ts';

export function executeCommitted(state: PbftState): void {
  while (state.transfer?.repairsDivergedState !== true) {
    const sequence = state.lastExecutedSequence + 1;
    const certificate = state.slots.find(sequence)?.commitCertificate ?? null;
    const batch = certificate === null ? undefined : state.batches.get(certificate.vote.digest);
    if (certificate === null || batch === undefined) return;
    for (const { member, request } of decodeBatch(state.validationParameters.domain, batch) ?? []) {
      state.machine.execute(member, request);
    }
    state.lastExecutedSequence = sequence;
    // This view makes progress, so reset the view change backoff.
    if (state.isViewActive) state.failedViewCount = 0;
    state.emit({ type: 'executed', certificate });
    state.sendToNonVoters({ type: 'committed', certificate, batch });
    settleExecutedRequests(state);
    if (sequence % state.limits.checkpointEvery === 0) takeCheckpoint(state, sequence);
  }
}

/** Drops executed requests and answers our own. Called after execution or a state transfer. */
export function settleExecutedRequests(state: PbftState): void {
  for (const [member, { request }] of state.pendingRequests) {
    if (!state.machine.isExecuted(member, request)) continue;
    state.pendingRequests.delete(member);
    state.stallReason = null;
  }
  for (const [requestId, answer] of state.ownRequests.answers(
    state.machine.lastExecutedOf(state.self),
  )) {
    state.emit({ type: 'answered', requestId, answer });
  }
}
