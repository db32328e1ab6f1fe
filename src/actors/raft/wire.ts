/** Encodes Raft messages. Decoding and validation are in `wire-decode.ts`. */
import { dwcp } from '#wire';
import type {
  AppendRequest,
  Configuration,
  Entry,
  Message,
  Snapshot,
} from '../../protocols/raft/data.ts';
import type { RejectionCode } from '../../protocols/raft/types.ts';
import { unreachable } from '../../util/assert.ts';

/** The reasons for which another host's replica may reject a forwarded command. */
export type ForwardRejectionCode = Extract<
  RejectionCode,
  'notLeader' | 'transferring' | 'uncommittedLimit' | 'tooLarge' | 'halted'
>;

export interface RejectedProposal {
  readonly requestId: number;
  readonly code: ForwardRejectionCode;
}

export const REJECTION_TO_WIRE: Readonly<Record<ForwardRejectionCode, dwcp.RaftRejectionCode>> = {
  notLeader: dwcp.RaftRejectionCode.RAFT_REJECTION_NOT_LEADER,
  transferring: dwcp.RaftRejectionCode.RAFT_REJECTION_TRANSFERRING,
  uncommittedLimit: dwcp.RaftRejectionCode.RAFT_REJECTION_UNCOMMITTED_LIMIT,
  tooLarge: dwcp.RaftRejectionCode.RAFT_REJECTION_TOO_LARGE,
  halted: dwcp.RaftRejectionCode.RAFT_REJECTION_HALTED,
};

export function isForwardRejectionCode(code: RejectionCode): code is ForwardRejectionCode {
  return code in REJECTION_TO_WIRE;
}

export function replicaActorPath(group: string): string {
  return `replica/${group}`;
}

/** `relayed` marks proposals from a non-voting host, which gets no rejections. */
export function encodeProposals(
  group: string,
  proposals: readonly dwcp.IRaftProposal[],
  isRelayed = false,
): dwcp.IEnvelope {
  const path = replicaActorPath(group);
  const raftProposals = { group, proposals, relayed: isRelayed };
  return { from: path, to: path, raftProposals };
}

export function encodeRejections(
  group: string,
  leader: number | null,
  rejected: readonly RejectedProposal[],
): dwcp.IEnvelope {
  const path = replicaActorPath(group);
  const rejections = rejected.map(({ requestId, code }) => ({
    requestId,
    code: REJECTION_TO_WIRE[code],
  }));
  return { from: path, to: path, raftRejections: { group, leader, rejections } };
}

export function encodeRaftMessage(group: string, message: Message): dwcp.IEnvelope {
  const path = replicaActorPath(group);
  const raftMessage: dwcp.IRaftMessage = bodyToWire(message);
  raftMessage.group = group;
  raftMessage.from = message.from;
  raftMessage.to = message.to;
  raftMessage.term = message.term;
  return { from: path, to: path, raftMessage };
}

function bodyToWire(message: Message): dwcp.IRaftMessage {
  switch (message.type) {
    case 'appendRequest':
      return { appendRequest: appendRequestToWire(message) };
    case 'appendReply': {
      const { round, matchIndex, refused } = message;
      if (refused === null) return { appendReply: { round, matchIndex } };
      const { previousIndex, hintIndex, hintTerm, damaged } = refused;
      const hint = { index: hintIndex, term: hintTerm };
      return { appendReply: { round, matchIndex, refused: { previousIndex, hint, damaged } } };
    }
    case 'heartbeat':
      return { heartbeat: message };
    case 'heartbeatReply':
      return { heartbeatReply: message.round, isResting: message.isResting };
    case 'preVoteRequest':
      return { preVoteRequest: { index: message.lastIndex, term: message.lastTerm } };
    case 'preVoteReply':
      return { preVoteReply: message };
    case 'voteRequest': {
      const last = { index: message.lastIndex, term: message.lastTerm };
      const { transfer, unanimous } = message;
      return { voteRequest: { last, transfer, unanimous } };
    }
    case 'voteReply':
      return { voteReply: message.granted };
    case 'snapshotOffer':
      return { snapshotOffer: { ...message, snapshot: snapshotToWire(message.snapshot) } };
    case 'snapshotChunk':
      return { snapshotChunk: { ...message, snapshot: snapshotToWire(message.snapshot) } };
    case 'snapshotReply':
      // A copy, because the bulk snapshot router adds to it.
      return { snapshotReply: { ...message } };
    case 'timeoutNow':
      return { timeoutNow: {} };
    case 'readIndexRequest':
      return { readIndexRequest: message };
    case 'readIndexReply':
      return { readIndexReply: message };
    default:
      return unreachable(message);
  }
}

function appendRequestToWire(message: AppendRequest): dwcp.IRaftAppendRequest {
  const { previousIndex, previousTerm, commit, round } = message;
  const previous = { index: previousIndex, term: previousTerm };
  return { previous, entries: message.entries.map(entryToWire), commit, round };
}

export function entryToWire(entry: Entry): dwcp.IRaftEntry {
  const { term } = entry;
  if (entry.kind === 'command') return { term, command: entry.data };
  if (entry.kind === 'noop') return { term };
  return { term, configuration: configurationToWire(entry.configuration) };
}

function snapshotToWire(snapshot: Snapshot): dwcp.IRaftSnapshot {
  return { ...snapshot, configuration: configurationToWire(snapshot.configuration) };
}

function configurationToWire(configuration: Configuration): dwcp.IRaftConfiguration {
  return {
    voters: [...configuration.voters],
    votersOutgoing: [...configuration.votersOutgoing],
    learners: [...configuration.learners],
    learnersNext: [...configuration.learnersNext],
    autoLeave: configuration.autoLeave,
  };
}
