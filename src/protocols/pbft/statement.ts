/**
 * Encodes and decodes the messages that PBFT replicas sign (statements). Each has exactly one
 * encoding. A certificate therefore stores its vote only once, and the bytes that each replica
 * signed are rebuilt from that vote.
 */

import { dwcp } from '#wire';
import { areBytesEqual } from '../../util/equal-bytes.ts';
import { tryDecode } from '../../util/protobuf.ts';
import type {
  Certificate,
  Digest,
  MemberId,
  Request,
  SignedStatement,
  SigningDomain,
  Statement,
  StatementBody,
  ViewChange,
  Vote,
  VoteType,
} from './types.ts';

const SIGNING_DOMAIN_TAG = 'dwcp-pbft-1';
const DIGEST_PATTERN = /^[0-9a-f]{64}$/;
const SIGNATURE_BYTES = 64;
/**
 * Far above any real view or sequence number, and small enough that the sum of two is still exact.
 */
const WIRE_COUNTER_MAX = 2 ** 48;
const VOTE_TYPES = ['prePrepare', 'prepare', 'commit', 'checkpoint'] as const;

export function encodeStatement(domain: SigningDomain, { member, body }: Statement): Uint8Array {
  return 'vote' in body
    ? encodeVoteStatement(domain, member, body.type, body.vote)
    : encodeStatementUncached(domain, member, body);
}

function encodeStatementUncached(
  { group, epoch }: SigningDomain,
  member: MemberId,
  body: StatementBody,
): Uint8Array {
  const wire: dwcp.IPbftStatement = { domain: SIGNING_DOMAIN_TAG, group, epoch, member };
  return dwcp.PbftStatement.encode(Object.assign(wire, bodyToWire(body))).finish();
}

/** An encoding cache, because the same votes recur, especially in certificates. */
const encodedVoteCache = new WeakMap<SigningDomain, Map<Digest, EncodedVote[]>>();
const CACHED_DIGESTS_MAX = 512;
const CACHED_VOTES_PER_DIGEST_MAX = 128;

interface EncodedVote {
  readonly member: MemberId;
  readonly type: VoteType;
  readonly view: number;
  readonly sequence: number;
  readonly statement: Uint8Array;
}

/** The bytes that `member` signed for this vote. The buffer is shared and must not be changed. */
export function encodeVoteStatement(
  domain: SigningDomain,
  member: MemberId,
  type: VoteType,
  vote: Vote,
): Uint8Array {
  let cached = encodedVoteCache.get(domain);
  if (cached === undefined || cached.size >= CACHED_DIGESTS_MAX) {
    cached = new Map();
    encodedVoteCache.set(domain, cached);
  }
  const { view, sequence, digest } = vote;
  const votes = cached.get(digest) ?? [];
  for (const each of votes) {
    const isSameViewAndSequence = each.view === view && each.sequence === sequence;
    if (each.member === member && isSameViewAndSequence && each.type === type)
      return each.statement;
  }
  const statement = encodeStatementUncached(domain, member, { type, vote });
  if (votes.push({ member, type, view, sequence, statement }) > CACHED_VOTES_PER_DIGEST_MAX)
    votes.shift();
  cached.set(digest, votes);
  return statement;
}

/**
 * A decode cache, because a NEW-VIEW and its contents are decoded several times during validation.
 */
const decodedStatementCache = new WeakMap<
  Uint8Array,
  { domain: SigningDomain; statement: Statement | null }
>();

/** Returns null for a statement that is malformed, not canonical, or from another domain. */
export function decodeStatement(domain: SigningDomain, bytes: Uint8Array): Statement | null {
  const cached = decodedStatementCache.get(bytes);
  if (cached?.domain === domain) return cached.statement;
  const statement = decodeStatementUncached(domain, bytes);
  decodedStatementCache.set(bytes, { domain, statement });
  return statement;
}

function decodeStatementUncached(domain: SigningDomain, bytes: Uint8Array): Statement | null {
  try {
    const wire = dwcp.PbftStatement.decode(bytes);
    const isOurDomain =
      wire.domain === SIGNING_DOMAIN_TAG &&
      wire.group === domain.group &&
      wire.epoch === domain.epoch;
    const body = isOurDomain ? bodyFromWire(wire) : null;
    if (body === null || !isPositiveCounter(wire.member)) return null;
    const statement = { member: wire.member, body };
    return areBytesEqual(encodeStatement(domain, statement), bytes) ? statement : null;
  } catch {
    return null;
  }
}

/**
 * The PBFT group and the log number (`epoch`) that a signed message claims to belong to, or null if
 * the message is malformed.
 */
export function decodeDomain(bytes: Uint8Array): SigningDomain | null {
  const wire = tryDecode(dwcp.PbftStatement, bytes);
  return wire && isPositiveCounter(wire.epoch) ? { group: wire.group, epoch: wire.epoch } : null;
}

function bodyToWire(body: StatementBody): dwcp.IPbftStatement {
  switch (body.type) {
    case 'request':
      return { request: body };
    case 'viewChange': {
      const stable = body.stable && certificateToWire(body.stable);
      const prepared = body.prepared.map(certificateToWire);
      return { viewChange: { view: body.view, stable, prepared } };
    }
    case 'newView':
      return { newView: body };
    default:
      return { [body.type]: voteToWire(body.vote) };
  }
}

function bodyFromWire(wire: dwcp.PbftStatement): StatementBody | null {
  const { request, viewChange, newView } = wire;
  if (request) return requestFromWire(request);
  if (viewChange) return viewChangeFromWire(viewChange);
  if (newView) {
    const viewChanges = allOrNull(newView.viewChanges.map(signedFromWire));
    const { view } = newView;
    if (!isPositiveCounter(view) || viewChanges === null) return null;
    return { type: 'newView', view, viewChanges };
  }
  for (const type of VOTE_TYPES) {
    const vote = voteFromWire(wire[type]);
    if (vote !== null && (vote.view === 0) === (type === 'checkpoint')) return { type, vote };
  }
  return null;
}

function requestFromWire({ number, operations }: dwcp.PbftRequest): Request | null {
  return isPositiveCounter(number) ? { type: 'request', number, operations } : null;
}

function viewChangeFromWire(wire: dwcp.PbftViewChange): ViewChange | null {
  const { view } = wire;
  const stable = wire.stable ? certificateFromWire(wire.stable) : null;
  const prepared = allOrNull(wire.prepared.map(certificateFromWire));
  if (!isPositiveCounter(view) || prepared === null || (stable === null) !== !wire.stable)
    return null;
  return { type: 'viewChange', view, stable, prepared };
}

export function certificateToWire({ vote, signatures }: Certificate): dwcp.IPbftCertificate {
  return { vote: voteToWire(vote), signatures };
}

export function certificateFromWire(wire: dwcp.PbftCertificate | null): Certificate | null {
  if (wire === null) return null;
  const vote = voteFromWire(wire.vote);
  const signatures = allOrNull(
    wire.signatures.map(({ member, signature }) => {
      const isWellFormed = isPositiveCounter(member) && signature.length === SIGNATURE_BYTES;
      return isWellFormed ? { member, signature } : null;
    }),
  );
  return vote === null || signatures === null ? null : { vote, signatures };
}

export function signedFromWire(wire: dwcp.PbftSigned | null): SignedStatement | null {
  if (wire?.signature.length !== SIGNATURE_BYTES) return null;
  return { statement: wire.statement, signature: wire.signature };
}

export function voteToWire({ view, sequence, digest }: Vote): dwcp.IPbftVote {
  return { view: view || null, sequence, digest };
}

export function voteFromWire(wire: dwcp.PbftVote | null): Vote | null {
  if (wire === null) return null;
  const { view, sequence, digest } = wire;
  if (!isPositiveCounter(sequence) || !DIGEST_PATTERN.test(digest)) return null;
  if (!view) return { view: 0, sequence, digest };
  return isPositiveCounter(view) ? { view, sequence, digest } : null;
}

export function isPositiveCounter(value: unknown): value is number {
  return (
    Number.isSafeInteger(value) && (value as number) > 0 && (value as number) <= WIRE_COUNTER_MAX
  );
}

/** Returns the values, or null if any of them is null. */
export function allOrNull<T>(values: readonly (T | null)[]): readonly T[] | null {
  const all = values.filter((value) => value !== null);
  return all.length === values.length ? all : null;
}
