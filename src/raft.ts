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
export { founder, joiner } from './protocols/raft/fresh.ts';
export { createRaft } from './protocols/raft/raft.ts';
export {
  type ProposalOutcome,
  SessionMachine,
  type Settled,
} from './protocols/raft/session-machine.ts';
export type {
  Addressed,
  AppendReply,
  AppendRequest,
  Apply,
  Command,
  CommandEntry,
  Configuration,
  ConfigurationChange,
  ConfigurationEntry,
  ConfigurationMode,
  ConfigurationRejectionCode,
  Effect,
  Entry,
  HardState,
  Heartbeat,
  HeartbeatReply,
  Input,
  Lease,
  Linearizable,
  LogIndex,
  Message,
  NoopEntry,
  PeerStatus,
  Persist,
  PersistSnapshotChunk,
  PreVoteReply,
  PreVoteRequest,
  Raft,
  RaftLimits,
  RaftOptions,
  RaftStatus,
  RaftTiming,
  ReadGuarantee,
  ReadIndexReply,
  ReadIndexRequest,
  RejectionCode,
  ReplicaId,
  Restored,
  Role,
  Send,
  Snapshot,
  SnapshotChunk,
  SnapshotOffer,
  SnapshotReply,
  Stale,
  Term,
  Timed,
  TimeoutNow,
  TimerId,
  VoteReply,
  VoteRequest,
} from './protocols/raft/types.ts';
