/**
 * Passes committed, locally durable entries to the state machine, a bounded number of bytes at a
 * time. Snapshot indexes depend only on the log, so all replicas snapshot at the same points.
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
    const end = Math.min(state.commit, log.stableIndex, nextSnapshotIndex(state));
    const availableBytes = limits.applyingBytes - state.applyingBytes;
    if (state.lastApplyingIndex >= end || availableBytes <= 0) return;
    const entries = log.slice(state.lastApplyingIndex + 1, end, availableBytes);
    let bytes = 0;
    for (const entry of entries) bytes += entryBytes(entry);
    state.lastApplyingIndex += entries.length;
    state.applyingBytes += bytes;
    state.applyingBatches.push({ index: state.lastApplyingIndex, bytes });
    state.emit({ type: 'apply', entries });
    const snapshotInterval = limits.snapshotEveryEntries;
    if (
      snapshotInterval > 0 &&
      state.lastApplyingIndex % snapshotInterval === 0 &&
      state.pendingSnapshotIndex === null
    ) {
      state.pendingSnapshotIndex = state.lastApplyingIndex;
      const term = log.termAt(state.lastApplyingIndex);
      assert(term !== null, 'the entry passed to the state machine is in the log');
      const configuration = state.configurations.at(state.lastApplyingIndex);
      state.emit({ type: 'takeSnapshot', index: state.lastApplyingIndex, term, configuration });
    }
  }
}

function nextSnapshotIndex(state: ReplicaState): LogIndex {
  const snapshotInterval = state.limits.snapshotEveryEntries;
  if (snapshotInterval === 0) return Number.POSITIVE_INFINITY;
  return (Math.floor(state.lastApplyingIndex / snapshotInterval) + 1) * snapshotInterval;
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
