/**
 * A snapshot is retained while it is the latest, while it is being sent to a follower, or until the
 * state machine has restored it.
 */

import type { Snapshot } from '../data.ts';
import type { ReplicaState } from '../state.ts';

export function replaceSnapshot(state: ReplicaState, snapshot: Snapshot): void {
  const previous = state.snapshot;
  state.snapshot = snapshot;
  // The bootstrap snapshot at index 0 has no file.
  if (previous.index > 0) state.pinnedSnapshots.push(previous);
  discardUnusedSnapshots(state);
}

export function discardUnusedSnapshots(state: ReplicaState): void {
  if (state.pinnedSnapshots.length === 0) return;
  const snapshotsBeingSent = new Set(
    [...state.peers.values()].map(({ snapshotTransfer }) => snapshotTransfer?.snapshot),
  );
  for (let at = state.pinnedSnapshots.length - 1; at >= 0; at -= 1) {
    const snapshot = state.pinnedSnapshots[at];
    if (
      snapshot === undefined ||
      snapshotsBeingSent.has(snapshot) ||
      snapshot.index > state.appliedIndex
    )
      continue;
    state.pinnedSnapshots.splice(at, 1);
    state.emit({ type: 'discardSnapshot', snapshot, received: false });
  }
}
