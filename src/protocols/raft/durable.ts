/** Advances the replica after all writes up to `token` have become durable. */
import { applyCommittedEntries } from './apply.ts';
import { countOwnVote } from './election.ts';
import { advanceCommit } from './replication/commit.ts';
import { onSnapshotInstalled, onSnapshotWritten } from './snapshots/receiver.ts';
import type { ReplicaState } from './state.ts';

export function onWritesDurable(state: ReplicaState, token: number): void {
  const { log } = state;
  for (const { lastIndex, installedSnapshot, fullyWrittenSnapshot } of state.disk.takeDurableWrites(
    token,
  )) {
    log.stableIndex = Math.max(log.stableIndex, lastIndex);
    if (installedSnapshot !== null) onSnapshotInstalled(state, installedSnapshot);
    if (fullyWrittenSnapshot !== null) onSnapshotWritten(state, fullyWrittenSnapshot);
  }
  countOwnVote(state);
  advanceCommit(state);
  applyCommittedEntries(state);
}
