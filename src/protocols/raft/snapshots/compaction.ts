/** Compacts the log once a snapshot is durable, keeping a tail for slightly lagging followers. */

import type { LogIndex, Snapshot } from '../data.ts';
import { entryBytes } from '../entry-size.ts';
import type { ReplicaState } from '../state.ts';
import type { Input } from '../types.ts';
import { replaceSnapshot } from './pins.ts';

export function onSnapshotTaken(
  state: ReplicaState,
  input: Extract<Input, { readonly type: 'snapshotTaken' }>,
): void {
  const { index, sizeBytes, digest } = input;
  if (state.pendingSnapshotIndex === index) state.pendingSnapshotIndex = null;
  const term = state.log.termAt(index);
  const isSuperseded =
    index <= state.snapshot.index || state.partialSnapshot?.phase === 'installing';
  if (isSuperseded || term === null) {
    discardSupersededSnapshot(state, { index, sizeBytes, digest });
    return;
  }
  const configuration = state.configurations.at(index);
  replaceSnapshot(state, { index, term, configuration, sizeBytes, digest });
  compactLog(state);
}

/**
 * Discards our own snapshot, because one from the leader was installed while it was being taken.
 */
function discardSupersededSnapshot(
  state: ReplicaState,
  snapshotInfo: Pick<Snapshot, 'index' | 'sizeBytes' | 'digest'>,
): void {
  // Do not discard `snapshotInfo` if it is identical to a snapshot in use, because the two share a file.
  for (const snapshotInUse of [state.snapshot, state.partialSnapshot?.snapshot]) {
    if (snapshotInUse?.index === snapshotInfo.index && snapshotInUse.digest === snapshotInfo.digest)
      return;
  }
  const { configuration } = state.snapshot;
  const snapshot = { ...snapshotInfo, term: 0, configuration };
  state.emit({ type: 'discardSnapshot', snapshot, received: false });
}

/**
 * Deletes log entries that the latest snapshot covers, except for a short tail. Entries are also
 * kept for a follower that is receiving an older snapshot, unless the log has grown too large.
 */
export function compactLog(state: ReplicaState): void {
  const { log, limits, snapshot } = state;
  let throughIndex = lastIndexBeforeTail(state);
  if (log.bytes <= limits.logBytes) {
    for (const { snapshotTransfer } of state.peers.values()) {
      if (snapshotTransfer !== null)
        throughIndex = Math.min(throughIndex, snapshotTransfer.snapshot.index);
    }
  }
  const throughTerm = log.termAt(throughIndex);
  if (throughIndex < log.firstIndex || throughTerm === null) return;
  log.compact(throughIndex);
  state.configurations.compact(throughIndex);
  state.emit({
    type: 'compact',
    throughIndex,
    throughTerm,
    snapshotIndex: snapshot.index,
  });
}

function lastIndexBeforeTail({ log, limits, snapshot }: ReplicaState): LogIndex {
  const lowest = Math.max(snapshot.index - limits.keptTailEntries, log.firstIndex - 1);
  let tailBytes = 0;
  for (let index = Math.min(snapshot.index, log.lastIndex); index > lowest; index -= 1) {
    tailBytes += entryBytes(log.at(index));
    if (tailBytes > limits.keptTailBytes) return index;
  }
  return lowest;
}
