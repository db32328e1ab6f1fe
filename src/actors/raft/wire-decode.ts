/**
 * Decodes and validates a peer's Raft messages: numbers, lengths, order and sender. The core gets
 * only messages that a correct replica could have sent.
 */

import type { dwcp } from '#wire';
import { EMPTY_CONFIGURATION } from '../../protocols/raft/configuration/configuration.ts';
import type { Configuration, Entry, Message, Snapshot } from '../../protocols/raft/data.ts';
import type { Command } from '../../protocols/raft/types.ts';
import { type Outcome, outcomeOf } from '../../util/errors.ts';
import { type ForwardRejectionCode, REJECTION_TO_WIRE, type RejectedProposal } from './wire.ts';
import {
  invalidMessageError,
  requireDigest,
  requireInteger,
  requireLogPosition,
  requireValid,
  WIRE_INTEGER_MAX,
} from './wire-fields.ts';

export type RaftPayload =
  | { readonly type: 'message'; readonly message: Message }
  | {
      readonly type: 'proposals';
      readonly proposals: readonly Command[];
      readonly relayed: boolean;
    }
  | {
      readonly type: 'rejections';
      readonly leader: number | null;
      readonly rejections: readonly RejectedProposal[];
    };

/** The group, sender and receiver that a message must name. */
export interface ExpectedRaftAddressing {
  readonly group: string;
  readonly peer: number;
  readonly self: number;
}

const MEMBERS_MAX = 1024;
const ITEMS_PER_MESSAGE_MAX = 65_536;
const SNAPSHOT_BYTES_MAX = 2 ** 40;
/** The size limit of a snapshot for a non-voting follower, which buffers it in memory. */
const FEED_SNAPSHOT_BYTES_MAX = 256 << 20;
const GROUP_NAME_PATTERN = /^[A-Za-z0-9._-]{1,64}$/;

/** Null for an envelope without a Raft payload, and `ERR_DWCP_PROTOCOL` for an invalid one. */
export function decodeRaft(
  envelope: dwcp.Envelope,
  address: ExpectedRaftAddressing,
): Outcome<RaftPayload | null> {
  return outcomeOf(() => decode(envelope, address));
}

function decode(envelope: dwcp.Envelope, address: ExpectedRaftAddressing): RaftPayload | null {
  const { raftMessage, raftProposals, raftRejections } = envelope;
  if (raftMessage) {
    checkGroup(raftMessage.group, address);
    return { type: 'message', message: decodeMessage(raftMessage, address) };
  }
  if (raftProposals) {
    checkGroup(raftProposals.group, address);
    const { relayed } = raftProposals;
    return { type: 'proposals', proposals: decodeProposals(raftProposals), relayed };
  }
  if (raftRejections) {
    checkGroup(raftRejections.group, address);
    return decodeRejections(raftRejections);
  }
  return null;
}

function checkGroup(group: string, address: ExpectedRaftAddressing): void {
  const what = (): string => `a message for another cluster, "${group.slice(0, 64)}"`;
  requireValid(group === address.group, what);
}

function decodeMessage(wire: dwcp.RaftMessage, address: ExpectedRaftAddressing): Message {
  const from = requireInteger(wire.from, 'from', 1);
  const to = requireInteger(wire.to, 'to', 1);
  requireValid(from === address.peer, () => `a message that claims to be from replica ${from}`);
  requireValid(to === address.self, () => `a message for replica ${to}`);
  // Term 0 is valid only in a refused pre-vote, from a replica that has seen no election yet.
  const isRefusal = wire.preVoteReply?.granted === false;
  const term = requireInteger(wire.term, 'term', isRefusal ? 0 : 1);
  return decodeBody(wire, { from, to, term });
}

interface MessageHeader {
  readonly from: number;
  readonly to: number;
  readonly term: number;
}

function decodeBody(wire: dwcp.RaftMessage, header: MessageHeader): Message {
  const { appendRequest, appendReply, heartbeat, heartbeatReply, isResting } = wire;
  if (appendRequest) return decodeAppend(appendRequest, header);
  if (appendReply) return decodeAppendReply(appendReply, header);
  if (heartbeat) {
    const commit = requireInteger(heartbeat.commit, 'commit');
    const round = requireInteger(heartbeat.round, 'round');
    const restUs = requireInteger(heartbeat.restUs, 'restUs');
    return { type: 'heartbeat', ...header, commit, round, ...(restUs > 0 && { restUs }) };
  }
  if (heartbeatReply != null) {
    const round = requireInteger(heartbeatReply, 'round');
    return { type: 'heartbeatReply', ...header, round, ...(isResting != null && { isResting }) };
  }
  return decodeElection(wire, header) ?? decodeSnapshotMessage(wire, header);
}

function decodeElection(wire: dwcp.RaftMessage, header: MessageHeader): Message | null {
  const { preVoteRequest, preVoteReply, voteRequest, voteReply } = wire;
  if (preVoteRequest) {
    const { index: lastIndex, term: lastTerm } = requireLogPosition(preVoteRequest, header.term);
    return { type: 'preVoteRequest', ...header, lastIndex, lastTerm };
  }
  if (preVoteReply) {
    const { granted, damaged } = preVoteReply;
    return { type: 'preVoteReply', ...header, granted, damaged };
  }
  if (voteRequest) {
    const { index: lastIndex, term: lastTerm } = requireLogPosition(voteRequest.last, header.term);
    const { transfer, unanimous } = voteRequest;
    return { type: 'voteRequest', ...header, lastIndex, lastTerm, transfer, unanimous };
  }
  if (voteReply != null) return { type: 'voteReply', ...header, granted: voteReply };
  if (wire.timeoutNow) return { type: 'timeoutNow', ...header };
  return null;
}

function decodeSnapshotMessage(wire: dwcp.RaftMessage, header: MessageHeader): Message {
  const { snapshotOffer, snapshotChunk, snapshotReply } = wire;
  if (snapshotOffer) {
    const snapshot = decodeSnapshot(snapshotOffer.snapshot, header.term);
    const round = requireInteger(snapshotOffer.round, 'round');
    return { type: 'snapshotOffer', ...header, snapshot, round };
  }
  if (snapshotChunk) {
    const snapshot = decodeSnapshot(snapshotChunk.snapshot, header.term);
    const offset = requireInteger(snapshotChunk.offset, 'offset');
    const { data } = snapshotChunk;
    const fitsInSnapshot = offset + data.length <= snapshot.sizeBytes;
    requireValid(
      fitsInSnapshot && data.length > 0,
      () => `a chunk of ${data.length} bytes at ${offset}`,
    );
    const round = requireInteger(snapshotChunk.round, 'round');
    return { type: 'snapshotChunk', ...header, snapshot, offset, data, round };
  }
  if (snapshotReply) {
    return {
      type: 'snapshotReply',
      ...header,
      round: requireInteger(snapshotReply.round, 'round'),
      index: requireInteger(snapshotReply.index, 'index', 1),
      digest: requireDigest(snapshotReply.digest),
      receivedBytes: requireInteger(snapshotReply.receivedBytes, 'receivedBytes'),
      installed: snapshotReply.installed,
    };
  }
  return decodeReadIndex(wire, header);
}

function decodeReadIndex(wire: dwcp.RaftMessage, header: MessageHeader): Message {
  const { readIndexRequest: request, readIndexReply: reply } = wire;
  const readIndexFields = request ?? reply;
  if (readIndexFields == null) throw invalidMessageError('a message of an unknown type');
  const incarnation = requireInteger(readIndexFields.incarnation, 'incarnation');
  const requestId = requireInteger(readIndexFields.requestId, 'requestId');
  if (request) return { type: 'readIndexRequest', ...header, incarnation, requestId };
  const index = reply?.index == null ? null : requireInteger(reply.index, 'index');
  return { type: 'readIndexReply', ...header, incarnation, requestId, index };
}

/** The data that a voter sends to a non-voting follower. */
export type FeedData =
  | { readonly type: 'entries'; readonly entries: readonly Entry[] }
  | {
      readonly type: 'state';
      readonly snapshot: Snapshot;
      readonly offset: number;
      readonly data: Uint8Array;
    }
  /** The initial voters, sent to a host that does not know its cluster yet. */
  | { readonly type: 'founders'; readonly founders: readonly string[] }
  | { readonly type: 'nothing' };

export interface FeedHeader {
  readonly group: string;
  readonly leader: string | null;
  readonly term: number;
  readonly commit: number;
}

export function decodeFeedMessage(
  wire: dwcp.RaftFollowed,
): Outcome<{ readonly header: FeedHeader; readonly followed: FeedData }> {
  return outcomeOf(() => {
    const term = requireInteger(wire.term, 'term');
    const commit = requireInteger(wire.commit, 'commit');
    const { group, leader } = wire;
    requireValid(GROUP_NAME_PATTERN.test(group), () => 'an invalid cluster name');
    const header = { group, leader: leader || null, term, commit };
    return { header, followed: decodeFeedUpdate(wire, term) };
  });
}

function decodeFeedUpdate(wire: dwcp.RaftFollowed, term: number): FeedData {
  const { entries, state, founders } = wire;
  requireValid(founders.length <= MEMBERS_MAX, () => 'too many initial voters');
  if (founders.length > 0) return { type: 'founders', founders };
  if (entries) {
    const index = requireInteger(entries.previousIndex, 'index');
    const previous = { index, term: 0 };
    return { type: 'entries', entries: decodeEntries(entries.entries, previous, term) };
  }
  if (!state) return { type: 'nothing' };
  const sizeBytes = requireInteger(state.sizeBytes, 'sizeBytes', 1);
  requireValid(sizeBytes <= FEED_SNAPSHOT_BYTES_MAX, () => `a snapshot of ${sizeBytes} bytes`);
  const offset = requireInteger(state.offset, 'offset');
  const { data } = state;
  requireValid(
    offset + data.length <= sizeBytes,
    () => `a chunk of ${data.length} bytes at ${offset}`,
  );
  const index = requireInteger(state.index, 'index', 1);
  const snapshot = {
    index,
    term,
    configuration: EMPTY_CONFIGURATION,
    sizeBytes,
    digest: requireDigest(state.digest),
  };
  return { type: 'state', snapshot, offset, data };
}

function decodeAppend(wire: dwcp.RaftAppendRequest, header: MessageHeader): Message {
  const previous = requireLogPosition(wire.previous, header.term);
  const entries = decodeEntries(wire.entries, previous, header.term);
  return {
    type: 'appendRequest',
    ...header,
    previousIndex: previous.index,
    previousTerm: previous.term,
    entries,
    commit: requireInteger(wire.commit, 'commit'),
    round: requireInteger(wire.round, 'round'),
  };
}

function decodeEntries(
  wire: readonly dwcp.RaftEntry[],
  previous: { readonly index: number; readonly term: number },
  termMax: number,
): readonly Entry[] {
  requireValid(wire.length <= ITEMS_PER_MESSAGE_MAX, () => `${wire.length} entries in one message`);
  const entries: Entry[] = [];
  let { index, term: previousTerm } = previous;
  for (const entry of wire) {
    index += 1;
    const term = requireInteger(entry.term, 'term of an entry', 1);
    requireValid(term >= previousTerm && term <= termMax, () => `an entry of term ${term}`);
    previousTerm = term;
    entries.push(decodeEntry(entry, index, term));
  }
  requireValid(index <= WIRE_INTEGER_MAX, () => `an entry at ${index}`);
  return entries;
}

function decodeEntry(wire: dwcp.RaftEntry, index: number, term: number): Entry {
  const { command, configuration } = wire;
  if (command != null) return { kind: 'command', index, term, data: command };
  if (configuration == null) return { kind: 'noop', index, term };
  return { kind: 'configuration', index, term, configuration: decodeConfiguration(configuration) };
}

function decodeAppendReply(wire: dwcp.RaftAppendReply, header: MessageHeader): Message {
  const round = requireInteger(wire.round, 'round');
  const matchIndex = wire.matchIndex == null ? null : requireInteger(wire.matchIndex, 'matchIndex');
  const refusal = wire.refused;
  requireValid(
    matchIndex === null || refusal === null,
    () => 'a reply that both accepts and rejects',
  );
  if (refusal === null) {
    return { type: 'appendReply', ...header, round, matchIndex, refused: null };
  }
  const refused = {
    previousIndex: requireInteger(refusal.previousIndex, 'previousIndex'),
    hintIndex: requireInteger(refusal.hint?.index ?? 0, 'hint'),
    hintTerm: requireInteger(refusal.hint?.term ?? 0, 'hint'),
    damaged: refusal.damaged,
  };
  return { type: 'appendReply', ...header, round, matchIndex, refused };
}

function decodeSnapshot(wire: dwcp.RaftSnapshot | null, messageTerm: number): Snapshot {
  if (wire == null) throw invalidMessageError('a snapshot without metadata');
  const { index, term } = requireLogPosition(wire, messageTerm);
  requireValid(index > 0, () => 'a snapshot at index 0');
  if (wire.configuration == null) throw invalidMessageError('a snapshot without a configuration');
  const configuration = decodeConfiguration(wire.configuration);
  const sizeBytes = requireInteger(wire.sizeBytes, 'sizeBytes', 1);
  requireValid(sizeBytes <= SNAPSHOT_BYTES_MAX, () => `a snapshot of ${sizeBytes} bytes`);
  return { index, term, configuration, sizeBytes, digest: requireDigest(wire.digest) };
}

function decodeConfiguration(wire: dwcp.RaftConfiguration): Configuration {
  const voters = decodeMemberIds(wire.voters);
  // An empty voter set would make every quorum check succeed.
  requireValid(voters.size > 0, () => 'a configuration without voters');
  return {
    voters,
    votersOutgoing: decodeMemberIds(wire.votersOutgoing),
    learners: decodeMemberIds(wire.learners),
    learnersNext: decodeMemberIds(wire.learnersNext),
    autoLeave: wire.autoLeave,
  };
}

function decodeMemberIds(list: readonly number[]): ReadonlySet<number> {
  requireValid(list.length <= MEMBERS_MAX, () => `a configuration of ${list.length} members`);
  const set = new Set(list.map((id) => requireInteger(id, 'member', 1)));
  requireValid(set.size === list.length, () => 'a configuration with a duplicate member');
  return set;
}

function decodeProposals({ proposals }: dwcp.RaftProposals): readonly Command[] {
  requireValid(
    proposals.length <= ITEMS_PER_MESSAGE_MAX,
    () => `${proposals.length} proposals in one message`,
  );
  return proposals.map(({ requestId, data }) => ({
    requestId: requireInteger(requestId, 'requestId'),
    data,
  }));
}

const REJECTION_FROM_WIRE: ReadonlyMap<number, ForwardRejectionCode> = new Map(
  (Object.keys(REJECTION_TO_WIRE) as ForwardRejectionCode[]).map((code) => [
    REJECTION_TO_WIRE[code],
    code,
  ]),
);

function decodeRejections(wire: dwcp.RaftRejections): RaftPayload {
  const { rejections: list } = wire;
  requireValid(
    list.length <= ITEMS_PER_MESSAGE_MAX,
    () => `${list.length} rejections in one message`,
  );
  const rejections = list.map((rejection) => {
    const requestId = requireInteger(rejection.requestId, 'requestId');
    // An unknown code from a newer release still means that the command was not appended.
    const code = REJECTION_FROM_WIRE.get(rejection.code) ?? 'uncommittedLimit';
    return { requestId, code };
  });
  const leader = requireInteger(wire.leader, 'leader');
  return { type: 'rejections', leader: leader === 0 ? null : leader, rejections };
}
