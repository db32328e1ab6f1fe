/**
 * An entry of the leader's own term is committed once durable on a majority. Counting copies of an
 * older term's entry proves nothing (Raft, section 5.4.2). A commit then advances the state
 * machine, waiting reads, and any membership change.
 */
import { applyCommittedEntries } from '../apply.ts';
import { changeConfiguration } from '../configuration/change.ts';
import { isJoint, isVoter } from '../configuration/configuration.ts';
import { highestQuorumValue } from '../configuration/quorum.ts';
import type { LogIndex } from '../data.ts';
import { entryBytes } from '../entry-size.ts';
import { handOverLeadership } from '../leadership-transfer.ts';
import { becomeFollower } from '../role.ts';
import type { ReplicaState } from '../state.ts';
import { startWaitingReads } from './heartbeat.ts';
import { appendAsLeader } from './leader-log.ts';
import { broadcastCommitIndex, replicateToAll } from './replication.ts';

export function advanceCommit(state: ReplicaState): void {
  if (state.role !== 'leader') return;
  const { log } = state;
  const index = highestQuorumValue(state.configuration, (id) =>
    id === state.id ? log.stableIndex : (state.peers.get(id)?.matchIndex ?? 0),
  );
  if (index <= state.commit || log.termAt(index) !== state.term) return;
  const from = state.commit + 1;
  state.commit = index;
  reduceUncommittedBytes(state, from, index);
  broadcastCommitIndex(state);
  applyCommittedEntries(state);
  startWaitingReads(state);
  continueMembershipChange(state);
}

function reduceUncommittedBytes(state: ReplicaState, from: LogIndex, to: LogIndex): void {
  if (state.uncommittedBytes === 0) return;
  for (let index = from; index <= to; index += 1) {
    const entry = state.log.at(index);
    if (entry.kind === 'command' && entry.term === state.term) {
      state.uncommittedBytes -= entryBytes(entry);
    }
  }
}

function continueMembershipChange(state: ReplicaState): void {
  const { configuration, configurations } = state;
  if (configurations.currentIndex > state.commit) return;
  if (isJoint(configuration) && configuration.autoLeave) {
    const leaveResult = changeConfiguration(configuration, 'leaveJoint', [], { autoLeave: false });
    if (leaveResult.ok) {
      appendAsLeader(state, { kind: 'configuration', configuration: leaveResult.configuration });
      replicateToAll(state);
    }
    return;
  }
  // A removed leader leads until the others have committed the removal (thesis, 4.2.2).
  if (!isVoter(configuration, state.id)) {
    handOverLeadership(state);
    becomeFollower(state, state.term, null, 'this replica is no longer a voter');
  }
}

/**
 * Advances a follower's commit index. The caller ensures that our log matches the leader's up to
 * it.
 */
export function advanceFollowerCommit(state: ReplicaState, index: LogIndex): void {
  if (index <= state.commit) return;
  state.commit = index;
  applyCommittedEntries(state);
}
