/**
 * Passes committed, locally durable entries to the state machine, a bounded number of bytes at a
 * time. A batch ends where a snapshot is due.
 */
import { assert } from '../../util/assert.ts';
import type { LogIndex } from './data.ts';
import { entryBytes } from './entry-size.ts';
import { answerAppliedReads } from './reads/read-release.ts';
import { discardUnusedSnapshots } from './snapshots/pins.ts';
import type { ReplicaState } from './state.ts';

export function applyCommittedEntries(state: ReplicaState): void {
  const { log, limits } = state;
  if (state.partialSnapshot?.phase === 'installing') return;
  for (;;) {
    const end = Math.min(state.commit, log.stableIndex);
    const availableBytes = limits.applyingBytes - state.applyingBytes;
    if (state.lastApplyingIndex >= end || availableBytes <= 0) return;
    const ready = log.slice(state.lastApplyingIndex + 1, end, availableBytes);
    const dueAt = ready.findIndex((entry) => state.snapshotSchedule.count(entry));
    const entries = dueAt < 0 ? ready : ready.slice(0, dueAt + 1);
    let bytes = 0;
    for (const entry of entries) bytes += entryBytes(entry);
    state.lastApplyingIndex += entries.length;
    state.applyingBytes += bytes;
    state.applyingBatches.push({ index: state.lastApplyingIndex, bytes });
    state.emit({ type: 'apply', entries });
    if (dueAt >= 0 && state.pendingSnapshotIndex === null) requestSnapshot(state);
  }
}

function requestSnapshot(state: ReplicaState): void {
  const index = state.lastApplyingIndex;
  state.pendingSnapshotIndex = index;
  const term = state.log.termAt(index);
  assert(term !== null, 'the entry passed to the state machine is in the log');
  const configuration = state.configurations.at(index);
  state.emit({ type: 'takeSnapshot', index, term, configuration });
}

export function onApplied(state: ReplicaState, index: LogIndex): void {
  assert(index <= state.lastApplyingIndex, 'only entries passed to the state machine are applied');
  if (index <= state.appliedIndex) return;
  state.appliedIndex = index;
  while ((state.applyingBatches[0]?.index ?? Number.POSITIVE_INFINITY) <= index) {
    state.applyingBytes -= state.applyingBatches.shift()?.bytes ?? 0;
  }
  discardUnusedSnapshots(state);
  answerAppliedReads(state);
  applyCommittedEntries(state);
}
