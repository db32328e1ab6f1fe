/** Answers a read once the state machine has applied its read index. */

import type { LogIndex } from '../data.ts';
import type { ReplicaState } from '../state.ts';
import type { ReadGuarantee } from '../types.ts';

export function answerRead(
  state: ReplicaState,
  requestId: number,
  index: LogIndex,
  guarantee: ReadGuarantee['kind'],
): void {
  if (state.appliedIndex < index) {
    state.reads.awaitingApply.push({ requestId, index, guarantee });
    return;
  }
  state.emit({ type: 'readReady', requestId, index: state.appliedIndex, guarantee });
}

export function answerAppliedReads(state: ReplicaState): void {
  const { reads } = state;
  if (reads.awaitingApply.length === 0) return;
  const waiting = reads.awaitingApply;
  reads.awaitingApply = [];
  for (const { requestId, index, guarantee } of waiting) {
    answerRead(state, requestId, index, guarantee);
  }
}
