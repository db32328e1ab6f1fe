/** Advances the replica after all writes up to `token` have become durable. */
import { handToStateMachine } from './apply.ts';
import { countOwnVote } from './election.ts';
import { advanceCommit } from './replication/commit.ts';
import { onSnapshotInstalled, onSnapshotWritten } from './snapshots/receiver.ts';
import type { ReplicaState } from './state.ts';

export function onDurable(state: ReplicaState, token: number): void {
  const { log } = state;
  for (const { lastIndex, installedSnapshot, completedSnapshot } of state.disk.takeCompleted(
    token,
  )) {
    log.stableIndex = Math.max(log.stableIndex, lastIndex);
    if (installedSnapshot !== null) onSnapshotInstalled(state, installedSnapshot);
    if (completedSnapshot !== null) onSnapshotWritten(state, completedSnapshot);
  }
  countOwnVote(state);
  advanceCommit(state);
  handToStateMachine(state);
}
