/**
 * dwcp/raft: the Raft core alone, without input and output, for embedding and for simulation.
 *
 *   const raft = createRaft({ id: 1, restored: founder([1, 2, 3]), random });
 *   perform(raft.step({ type: 'start', nowUs }));
 */

export type { RandomStream } from './ports/random.ts';
export type { Application } from './protocols/consensus/application.ts';
export {
  decodeSessionCommand,
  encodeSessionCommand,
  type RunCommand,
  type SessionCommand,
} from './protocols/consensus/sessions/command.ts';
export type { SessionLimits, SessionResult } from './protocols/consensus/sessions/table.ts';
export { type ChangeResult, changeConfiguration } from './protocols/raft/configuration/change.ts';
export {
  EMPTY_CONFIGURATION,
  isJoint,
  votersOnly,
} from './protocols/raft/configuration/configuration.ts';
export { describe } from './protocols/raft/configuration/describe.ts';
export {
  committedIndex,
  type VoteResult,
  voteResult,
} from './protocols/raft/configuration/quorum.ts';
export type {
  Addressed,
  AppendReply,
  AppendRequest,
  CommandEntry,
  Configuration,
  ConfigurationEntry,
  Entry,
  HardState,
  Heartbeat,
  HeartbeatReply,
  LogIndex,
  Message,
  NoopEntry,
  PreVoteReply,
  PreVoteRequest,
  ReadIndexReply,
  ReadIndexRequest,
  ReplicaId,
  Snapshot,
  SnapshotChunk,
  SnapshotOffer,
  SnapshotReply,
  Term,
  TimeoutNow,
  VoteReply,
  VoteRequest,
} from './protocols/raft/data.ts';
export { founder, joiner } from './protocols/raft/fresh.ts';
export { createRaft } from './protocols/raft/raft.ts';
export {
  type ProposalOutcome,
  SessionMachine,
  type Settled,
} from './protocols/raft/session-machine.ts';
export type {
  Apply,
  Command,
  ConfigurationChange,
  ConfigurationMode,
  ConfigurationRejectionCode,
  Effect,
  Input,
  Lease,
  Linearizable,
  PeerStatus,
  Persist,
  PersistSnapshotChunk,
  Raft,
  RaftLimits,
  RaftOptions,
  RaftStatus,
  RaftTiming,
  ReadGuarantee,
  RejectionCode,
  Restored,
  Role,
  Send,
  Stale,
  Timed,
  TimerId,
} from './protocols/raft/types.ts';
