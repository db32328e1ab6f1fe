/**
 * Decodes and validates a peer's Raft messages: numbers, lengths, order and sender. The core gets
 * only messages that a correct replica could have sent.
 */
import type { dwcp } from '#wire';
import { EMPTY_CONFIGURATION } from '../../protocols/raft/configuration/configuration.ts';
import type {
  Command,
  Configuration,
  Entry,
  Message,
  Snapshot,
} from '../../protocols/raft/types.ts';
import { DwcpError, failed, type Outcome, succeeded } from '../../util/errors.ts';
import { type ForwardRejection, REJECTION_TO_WIRE, type RejectedProposal } from './wire.ts';
import { check, digest, integer, NUMBER_MAX, position, problem } from './wire-fields.ts';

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
export interface RaftAddress {
  readonly group: string;
  readonly peer: number;
  readonly self: number;
}

const MEMBERS_MAX = 1024;
const ITEMS_MAX = 65_536;
const SNAPSHOT_BYTES_MAX = 2 ** 40;
/** The size limit of a snapshot for a non-voting follower, which buffers it in memory. */
const FOLLOWED_BYTES_MAX = 256 << 20;
const GROUP = /^[A-Za-z0-9._-]{1,64}$/;

/** Null for an envelope without a Raft payload, and `ERR_DWCP_PROTOCOL` for an invalid one. */
export function decodeRaft(
  envelope: dwcp.IEnvelope,
  address: RaftAddress,
): Outcome<RaftPayload | null> {
  try {
    return succeeded(decode(envelope, address));
  } catch (error) {
    if (error instanceof DwcpError) return failed(error);
    throw error;
  }
}

function decode(envelope: dwcp.IEnvelope, address: RaftAddress): RaftPayload | null {
  const { raftMessage, raftProposals, raftRejections } = envelope;
  if (raftMessage) {
    checkGroup(raftMessage.group, address);
    return { type: 'message', message: decodeMessage(raftMessage, address) };
  }
  if (raftProposals) {
    checkGroup(raftProposals.group, address);
    const relayed = raftProposals.relayed ?? false;
    return { type: 'proposals', proposals: decodeProposals(raftProposals), relayed };
  }
  if (raftRejections) {
    checkGroup(raftRejections.group, address);
    return decodeRejections(raftRejections);
  }
  return null;
}

function checkGroup(group: string | null | undefined, address: RaftAddress): void {
  const what = (): string => `a message for another cluster, "${String(group).slice(0, 64)}"`;
  check(group === address.group, what);
}

function decodeMessage(wire: dwcp.IRaftMessage, address: RaftAddress): Message {
  const from = integer(wire.from, 'from', 1);
  const to = integer(wire.to, 'to', 1);
  check(from === address.peer, () => `a message that claims to be from replica ${from}`);
  check(to === address.self, () => `a message for replica ${to}`);
  // Term 0 is valid only in a refused pre-vote, from a replica that has seen no election yet.
  const isRefusal = wire.preVoteReply != null && wire.preVoteReply.granted !== true;
  const term = integer(wire.term, 'term', isRefusal ? 0 : 1);
  return decodeBody(wire, { from, to, term });
}

interface MessageHeader {
  readonly from: number;
  readonly to: number;
  readonly term: number;
}

function decodeBody(wire: dwcp.IRaftMessage, addressed: MessageHeader): Message {
  const { appendRequest, appendReply, heartbeat, heartbeatReply, isResting } = wire;
  if (appendRequest) return decodeAppend(appendRequest, addressed);
  if (appendReply) return decodeAppendReply(appendReply, addressed);
  if (heartbeat) {
    const commit = integer(heartbeat.commit, 'commit');
    const round = integer(heartbeat.round, 'round');
    const restUs = integer(heartbeat.restUs, 'restUs');
    return { type: 'heartbeat', ...addressed, commit, round, ...(restUs > 0 && { restUs }) };
  }
  if (heartbeatReply != null) {
    const round = integer(heartbeatReply, 'round');
    return { type: 'heartbeatReply', ...addressed, round, ...(isResting != null && { isResting }) };
  }
  return decodeElection(wire, addressed) ?? decodeSnapshotting(wire, addressed);
}

function decodeElection(wire: dwcp.IRaftMessage, addressed: MessageHeader): Message | null {
  const { preVoteRequest, preVoteReply, voteRequest, voteReply } = wire;
  if (preVoteRequest) {
    const { index: lastIndex, term: lastTerm } = position(preVoteRequest, addressed.term);
    return { type: 'preVoteRequest', ...addressed, lastIndex, lastTerm };
  }
  if (preVoteReply) {
    const { granted, damaged } = preVoteReply;
    return {
      type: 'preVoteReply',
      ...addressed,
      granted: granted ?? false,
      damaged: damaged ?? false,
    };
  }
  if (voteRequest) {
    const { index: lastIndex, term: lastTerm } = position(voteRequest.last, addressed.term);
    const transfer = voteRequest.transfer ?? false;
    const unanimous = voteRequest.unanimous ?? false;
    return { type: 'voteRequest', ...addressed, lastIndex, lastTerm, transfer, unanimous };
  }
  if (voteReply != null) return { type: 'voteReply', ...addressed, granted: voteReply };
  if (wire.timeoutNow) return { type: 'timeoutNow', ...addressed };
  return null;
}

function decodeSnapshotting(wire: dwcp.IRaftMessage, addressed: MessageHeader): Message {
  const { snapshotOffer, snapshotChunk, snapshotReply } = wire;
  if (snapshotOffer) {
    const snapshot = decodeSnapshot(snapshotOffer.snapshot, addressed.term);
    return {
      type: 'snapshotOffer',
      ...addressed,
      snapshot,
      round: integer(snapshotOffer.round, 'round'),
    };
  }
  if (snapshotChunk) {
    const snapshot = decodeSnapshot(snapshotChunk.snapshot, addressed.term);
    const offset = integer(snapshotChunk.offset, 'offset');
    const data = snapshotChunk.data ?? new Uint8Array();
    const isInside = offset + data.length <= snapshot.sizeBytes;
    check(isInside && data.length > 0, () => `a chunk of ${data.length} bytes at ${offset}`);
    const round = integer(snapshotChunk.round, 'round');
    return { type: 'snapshotChunk', ...addressed, snapshot, offset, data, round };
  }
  if (snapshotReply) {
    return {
      type: 'snapshotReply',
      ...addressed,
      round: integer(snapshotReply.round, 'round'),
      index: integer(snapshotReply.index, 'index', 1),
      digest: digest(snapshotReply.digest),
      receivedBytes: integer(snapshotReply.receivedBytes, 'receivedBytes'),
      installed: snapshotReply.installed ?? false,
    };
  }
  return decodeReadIndex(wire, addressed);
}

function decodeReadIndex(wire: dwcp.IRaftMessage, addressed: MessageHeader): Message {
  const { readIndexRequest: request, readIndexReply: reply } = wire;
  const readIndexFields = request ?? reply;
  if (readIndexFields == null) throw problem('a message of an unknown type');
  const incarnation = integer(readIndexFields.incarnation, 'incarnation');
  const requestId = integer(readIndexFields.requestId, 'requestId');
  if (request) return { type: 'readIndexRequest', ...addressed, incarnation, requestId };
  const index = reply?.index == null ? null : integer(reply.index, 'index');
  return { type: 'readIndexReply', ...addressed, incarnation, requestId, index };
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

export interface FollowedHeader {
  readonly group: string;
  readonly leader: string | null;
  readonly term: number;
  readonly commit: number;
}

export function decodeFollowed(
  wire: dwcp.IRaftFollowed,
): Outcome<{ readonly header: FollowedHeader; readonly followed: FeedData }> {
  try {
    const term = integer(wire.term, 'term');
    const commit = integer(wire.commit, 'commit');
    const { group = '', leader } = wire;
    check(GROUP.test(group ?? ''), () => 'an invalid cluster name');
    const header = { group: group ?? '', leader: leader || null, term, commit };
    return succeeded({ header, followed: decodeFeedUpdate(wire, term) });
  } catch (error) {
    if (error instanceof DwcpError) return failed(error);
    throw error;
  }
}

function decodeFeedUpdate(wire: dwcp.IRaftFollowed, term: number): FeedData {
  const { entries, state, founders: initialVoters = [] } = wire;
  check((initialVoters?.length ?? 0) <= MEMBERS_MAX, () => 'too many initial voters');
  if (initialVoters && initialVoters.length > 0)
    return { type: 'founders', founders: initialVoters };
  if (entries) {
    const index = integer(entries.previousIndex, 'index');
    const previous = { index, term: 0 };
    return { type: 'entries', entries: decodeEntries(entries.entries ?? [], previous, term) };
  }
  if (!state) return { type: 'nothing' };
  const sizeBytes = integer(state.sizeBytes, 'sizeBytes', 1);
  check(sizeBytes <= FOLLOWED_BYTES_MAX, () => `a snapshot of ${sizeBytes} bytes`);
  const offset = integer(state.offset, 'offset');
  const data = state.data ?? new Uint8Array();
  check(offset + data.length <= sizeBytes, () => `a chunk of ${data.length} bytes at ${offset}`);
  const index = integer(state.index, 'index', 1);
  const snapshot = {
    index,
    term,
    configuration: EMPTY_CONFIGURATION,
    sizeBytes,
    digest: digest(state.digest),
  };
  return { type: 'state', snapshot, offset, data };
}

function decodeAppend(wire: dwcp.IRaftAppendRequest, addressed: MessageHeader): Message {
  const previous = position(wire.previous, addressed.term);
  const entries = decodeEntries(wire.entries ?? [], previous, addressed.term);
  return {
    type: 'appendRequest',
    ...addressed,
    previousIndex: previous.index,
    previousTerm: previous.term,
    entries,
    commit: integer(wire.commit, 'commit'),
    round: integer(wire.round, 'round'),
  };
}

function decodeEntries(
  wire: readonly dwcp.IRaftEntry[],
  previous: { readonly index: number; readonly term: number },
  termMax: number,
): readonly Entry[] {
  check(wire.length <= ITEMS_MAX, () => `${wire.length} entries in one message`);
  const entries: Entry[] = [];
  let { index, term: newest } = previous;
  for (const entry of wire) {
    index += 1;
    const term = integer(entry.term, 'term of an entry', 1);
    check(term >= newest && term <= termMax, () => `an entry of term ${term}`);
    newest = term;
    entries.push(decodeEntry(entry, index, term));
  }
  check(index <= NUMBER_MAX, () => `an entry at ${index}`);
  return entries;
}

function decodeEntry(wire: dwcp.IRaftEntry, index: number, term: number): Entry {
  const { command, configuration } = wire;
  if (command != null) return { kind: 'command', index, term, data: command };
  if (configuration == null) return { kind: 'noop', index, term };
  return { kind: 'configuration', index, term, configuration: decodeConfiguration(configuration) };
}

function decodeAppendReply(wire: dwcp.IRaftAppendReply, addressed: MessageHeader): Message {
  const round = integer(wire.round, 'round');
  const matchIndex = wire.matchIndex == null ? null : integer(wire.matchIndex, 'matchIndex');
  const refusal = wire.refused ?? null;
  check(matchIndex === null || refusal === null, () => 'a reply that both accepts and rejects');
  if (refusal === null) {
    return { type: 'appendReply', ...addressed, round, matchIndex, refused: null };
  }
  const refused = {
    previousIndex: integer(refusal.previousIndex, 'previousIndex'),
    hintIndex: integer(refusal.hint?.index, 'hint'),
    hintTerm: integer(refusal.hint?.term, 'hint'),
    damaged: refusal.damaged ?? false,
  };
  return { type: 'appendReply', ...addressed, round, matchIndex, refused };
}

function decodeSnapshot(
  wire: dwcp.IRaftSnapshot | null | undefined,
  messageTerm: number,
): Snapshot {
  if (wire == null) throw problem('a snapshot without metadata');
  const { index, term } = position(wire, messageTerm);
  check(index > 0, () => 'a snapshot at index 0');
  if (wire.configuration == null) throw problem('a snapshot without a configuration');
  const configuration = decodeConfiguration(wire.configuration);
  const sizeBytes = integer(wire.sizeBytes, 'sizeBytes', 1);
  check(sizeBytes <= SNAPSHOT_BYTES_MAX, () => `a snapshot of ${sizeBytes} bytes`);
  return { index, term, configuration, sizeBytes, digest: digest(wire.digest) };
}

function decodeConfiguration(wire: dwcp.IRaftConfiguration): Configuration {
  const voters = members(wire.voters);
  // An empty voter set would make every quorum check succeed.
  check(voters.size > 0, () => 'a configuration without voters');
  return {
    voters,
    votersOutgoing: members(wire.votersOutgoing),
    learners: members(wire.learners),
    learnersNext: members(wire.learnersNext),
    autoLeave: wire.autoLeave ?? false,
  };
}

function members(ids: readonly number[] | null | undefined): ReadonlySet<number> {
  const list = ids ?? [];
  check(list.length <= MEMBERS_MAX, () => `a configuration of ${list.length} members`);
  const set = new Set(list.map((id) => integer(id, 'member', 1)));
  check(set.size === list.length, () => 'a configuration with a duplicate member');
  return set;
}

function decodeProposals(wire: dwcp.IRaftProposals): readonly Command[] {
  const proposals = wire.proposals ?? [];
  check(proposals.length <= ITEMS_MAX, () => `${proposals.length} proposals in one message`);
  return proposals.map(({ requestId, data }) => ({
    requestId: integer(requestId, 'requestId'),
    data: data ?? new Uint8Array(),
  }));
}

const REJECTION_FROM_WIRE: ReadonlyMap<number, ForwardRejection> = new Map(
  (Object.keys(REJECTION_TO_WIRE) as ForwardRejection[]).map((code) => [
    REJECTION_TO_WIRE[code],
    code,
  ]),
);

function decodeRejections(wire: dwcp.IRaftRejections): RaftPayload {
  const list = wire.rejections ?? [];
  check(list.length <= ITEMS_MAX, () => `${list.length} rejections in one message`);
  const rejections = list.map((rejection) => {
    const requestId = integer(rejection.requestId, 'requestId');
    // An unknown code from a newer release still means that the command was not appended.
    const code = REJECTION_FROM_WIRE.get(rejection.code ?? 0) ?? 'uncommittedLimit';
    return { requestId, code };
  });
  const leader = integer(wire.leader, 'leader');
  return { type: 'rejections', leader: leader === 0 ? null : leader, rejections };
}
