/** Executes committed batches in sequence order, and takes a checkpoint every few batches. */
import { decodeBatch } from './batch.ts';
import { takeCheckpoint } from './recovery/checkpoint.ts';
import type { PbftState } from './state.ts';

export function executeCommitted(state: PbftState): void {
  while (state.transfer?.isOfDamagedState !== true) {
    const sequence = state.executed + 1;
    const certificate = state.slots.find(sequence)?.committed ?? null;
    const batch = certificate === null ? undefined : state.batches.get(certificate.vote.digest);
    if (certificate === null || batch === undefined) return;
    for (const { member, request } of decodeBatch(state.rules.domain, batch) ?? []) {
      state.machine.execute(member, request);
    }
    state.executed = sequence;
    // This view makes progress, so reset the view change backoff.
    if (state.active) state.failedViews = 0;
    state.emit({ type: 'executed', certificate });
    state.sendToListeners({ type: 'committed', certificate, batch });
    settleRequests(state);
    if (sequence % state.limits.checkpointEvery === 0) takeCheckpoint(state, sequence);
  }
}

/** Drops executed requests and answers our own. Called after execution or a state transfer. */
export function settleRequests(state: PbftState): void {
  for (const [member, { request }] of state.pending) {
    if (!state.machine.isExecuted(member, request)) continue;
    state.pending.delete(member);
    state.stuck = null;
  }
  for (const [requestId, answer] of state.own.answers(state.machine.lastExecutedOf(state.self))) {
    state.emit({ type: 'answered', requestId, answer });
  }
}
