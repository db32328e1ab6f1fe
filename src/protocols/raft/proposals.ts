/** Proposals: entries that a host asks its leader to append. */
import { changeConfiguration } from './configuration/change.ts';
import type { Entry } from './data.ts';
import { entryBytes } from './entry-size.ts';
import { appendAsLeader } from './replication/leader-log.ts';
import { replicateToAll } from './replication/replication.ts';
import type { ReplicaState } from './state.ts';
import type { Command, Input, RejectionCode } from './types.ts';

/**
 * Appends commands to the leader's log. Commands that are proposed together share one disk write
 * and, as far as they fit, one message to each follower.
 */
export function propose(state: ReplicaState, commands: readonly Command[]): void {
  for (const { requestId, data } of commands) {
    const code = refusal(state, data);
    if (code !== null) rejectProposal(state, requestId, code);
    else reportProposed(state, requestId, appendAsLeader(state, { kind: 'command', data }));
  }
  if (state.role === 'leader') replicateToAll(state);
}

function refusal(state: ReplicaState, data: Uint8Array): RejectionCode | null {
  if (state.role !== 'leader') return 'notLeader';
  if (state.leadershipTransfer !== null) return 'transferring';
  const { messageBytes, uncommittedBytes } = state.limits;
  const bytes = entryBytes({ kind: 'command', index: 0, term: 0, data });
  if (bytes > messageBytes) return 'tooLarge';
  // Always admit one command. Otherwise a command larger than the limit would never be accepted.
  const isFull = state.uncommittedBytes > 0 && state.uncommittedBytes + bytes > uncommittedBytes;
  return isFull ? 'uncommittedLimit' : null;
}

/**
 * Allows one configuration change at a time, and only after the leader has committed an entry in
 * its own term. Otherwise an earlier leader's change, unknown to this one, could produce two
 * disjoint quorums.
 */
export function proposeConfiguration(
  state: ReplicaState,
  input: Extract<Input, { readonly type: 'changeConfiguration' }>,
): void {
  const { requestId, mode, changes, autoLeave } = input;
  const refuse = (code: RejectionCode): void => rejectProposal(state, requestId, code);
  if (state.role !== 'leader') return refuse('notLeader');
  if (state.leadershipTransfer !== null) return refuse('transferring');
  if (!state.hasCommittedInTerm) return refuse('noCommitInTerm');
  if (state.configurations.currentIndex > state.commit) return refuse('changePending');
  const changeResult = changeConfiguration(state.configuration, mode, changes, { autoLeave });
  if (!changeResult.ok) return refuse(changeResult.code);
  const { configuration } = changeResult;
  reportProposed(state, requestId, appendAsLeader(state, { kind: 'configuration', configuration }));
  replicateToAll(state);
}

function reportProposed(state: ReplicaState, requestId: number, { index, term }: Entry): void {
  state.emit({ type: 'proposed', requestId, index, term });
}

function rejectProposal(state: ReplicaState, requestId: number, code: RejectionCode): void {
  state.emit({ type: 'proposalRejected', requestId, code, leader: state.leader });
}
