/**
 * Raft as a pure state machine (Ongaro and Ousterhout 2014; Ongaro's thesis, chapters 3 to 6). Each
 * input returns effects, which must be started in order.
 *
 * - election: pre-vote, voting, leader stickiness
 * - replication/: appends, flow control, commit, heartbeats, check-quorum
 * - rest: slower heartbeats while the log is idle
 * - reads/: read index and leases
 * - snapshots/: transfer, installation, log compaction
 * - configuration/: quorums and membership changes
 * - disk-queue: which writes are durable, and which messages wait for them
 */
import { assert } from '../../util/assert.ts';
import type { ElectionState } from '../consensus/election-state.ts';
import { onApplied } from './apply.ts';
import type { Entry } from './data.ts';
import { onWritesDurable } from './durable.ts';
import { electionStateOf, onElectionTimer, onLeaderUnreachable, startPreVote } from './election.ts';
import { transferLeadership } from './leadership-transfer.ts';
import { propose, proposeConfiguration } from './proposals.ts';
import { wakeIfNeeded } from './quiescence.ts';
import { startRead } from './reads/read-index.ts';
import { receive } from './receive.ts';
import { onHeartbeatTimer } from './replication/heartbeat.ts';
import { onPeerUnreachable } from './replication/leader.ts';
import { onSnapshotTaken } from './snapshots/compaction.ts';
import { onSnapshotVerified } from './snapshots/receiver.ts';
import { onSnapshotChunkRead } from './snapshots/transfer.ts';
import { start } from './start.ts';
import { ReplicaState } from './state.ts';
import { statusOf } from './status.ts';
import type { Effect, Input, Raft, RaftOptions, Timed } from './types.ts';

/** Creates a replica from its stored state. Its first input must be `start`. */
export function createRaft(options: RaftOptions): Raft {
  const state = new ReplicaState(options);
  const raft: Raft = { step: (input) => step(state, input), status: () => statusOf(state) };
  stateByRaft.set(raft, state);
  return raft;
}

/** Keeps `logTailOf` out of the public interface. */
const stateByRaft = new WeakMap<Raft, ReplicaState>();

export interface RaftLogTail extends Pick<ReplicaState['log'], 'lastTerm' | 'lastIndex'> {
  readonly entries: readonly Entry[];
  readonly election: ElectionState | undefined;
}

/** The entries after an index, committed or not. None if they were compacted away. */
export function logTailOf(raft: Raft, afterIndex: number): RaftLogTail {
  const state = stateByRaft.get(raft);
  assert(state !== undefined, 'the raft comes from createRaft');
  const { log } = state;
  const election = electionStateOf(state);
  const { firstIndex, lastIndex, lastTerm } = log;
  if (afterIndex + 1 < firstIndex)
    return { lastTerm: 0, lastIndex: afterIndex, entries: [], election };
  const length = Math.max(0, lastIndex - afterIndex);
  const entries = Array.from({ length }, (_, at) => log.at(afterIndex + 1 + at));
  return { lastTerm, lastIndex, entries, election };
}

function step(state: ReplicaState, input: Timed<Input>): readonly Effect[] {
  if (state.haltReason !== null) return rejectWhileHalted(input);
  state.begin(input.nowUs);
  if (input.type === 'persistFailed') return state.halt(input.reason);
  wakeIfNeeded(state, input);
  handleInput(state, input);
  return state.finish();
}

function handleInput(
  state: ReplicaState,
  input: Exclude<Input, { readonly type: 'persistFailed' }>,
): void {
  switch (input.type) {
    case 'start':
      return start(state);
    case 'message':
      return receive(state, input.message);
    case 'timer':
      return input.id === 'election' ? onElectionTimer(state) : onHeartbeatTimer(state);
    case 'propose':
      return propose(state, input.commands);
    case 'changeConfiguration':
      return proposeConfiguration(state, input);
    case 'transferLeadership':
      return transferLeadership(state, input.to);
    case 'read':
      return startRead(state, input.requestId, input.guarantee);
    case 'persisted':
      return onWritesDurable(state, input.token);
    case 'applied':
      return onApplied(state, input.index);
    case 'snapshotTaken':
      return onSnapshotTaken(state, input);
    case 'snapshotFailed':
      if (state.pendingSnapshotIndex === input.index) state.pendingSnapshotIndex = null;
      return;
    case 'snapshotRead':
      return onSnapshotChunkRead(state, input);
    case 'snapshotVerified':
      return onSnapshotVerified(state, input.digest, input.ok);
    case 'unreachable':
      if (state.role === 'follower' && input.id === state.leader) return onLeaderUnreachable(state);
      return onPeerUnreachable(state, input.id);
    case 'campaign':
      return startPreVote(state);
    case 'wake':
      return;
  }
}

/** A halted replica rejects client requests and ignores all other input until it is restarted. */
function rejectWhileHalted(input: Input): readonly Effect[] {
  if (input.type === 'propose') {
    return input.commands.map(({ requestId }) => ({
      type: 'proposalRejected',
      requestId,
      code: 'halted',
      leader: null,
    }));
  }
  if (input.type === 'changeConfiguration') {
    const { requestId } = input;
    return [{ type: 'proposalRejected', requestId, code: 'halted', leader: null }];
  }
  if (input.type === 'read') {
    return [{ type: 'readRejected', requestId: input.requestId, code: 'halted', leader: null }];
  }
  if (input.type === 'transferLeadership') {
    return [{ type: 'transferEnded', to: input.to, ok: false, reason: 'halted' }];
  }
  return [];
}
