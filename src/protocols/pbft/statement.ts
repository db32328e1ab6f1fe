/**
 * Encodes and decodes the messages that PBFT replicas sign (statements). Each has exactly one
 * encoding. A certificate therefore stores its vote only once, and the bytes that each replica
 * signed are rebuilt from that vote.
 */
import { dwcp } from '#wire';
import { isEqual } from '../../util/equal-bytes.ts';
import type {
  Body,
  Certificate,
  Digest,
  Domain,
  MemberId,
  Request,
  Signed,
  Statement,
  ViewChange,
  Vote,
  VoteType,
} from './types.ts';

const DOMAIN = 'dwcp-pbft-1';
const DIGEST = /^[0-9a-f]{64}$/;
const SIGNATURE_BYTES = 64;
/**
 * Far above any real view or sequence number, and small enough that the sum of two is still exact.
 */
const NUMBER_MAX = 2 ** 48;
const VOTES = ['prePrepare', 'prepare', 'commit', 'checkpoint'] as const;

export function encodeStatement(domain: Domain, { member, body }: Statement): Uint8Array {
  return 'vote' in body
    ? voteStatement(domain, member, body.type, body.vote)
    : encode(domain, member, body);
}

function encode({ group, epoch }: Domain, member: MemberId, body: Body): Uint8Array {
  const wire: dwcp.IPbftStatement = { domain: DOMAIN, group, epoch, member };
  return dwcp.PbftStatement.encode(Object.assign(wire, bodyToWire(body))).finish();
}

/** An encoding cache, because the same votes recur, especially in certificates. */
const encodedVoteCache = new WeakMap<Domain, Map<Digest, EncodedVote[]>>();
const CACHED_DIGESTS_MAX = 512;
const CACHED_PER_DIGEST_MAX = 128;

interface EncodedVote {
  readonly member: MemberId;
  readonly type: VoteType;
  readonly view: number;
  readonly sequence: number;
  readonly statement: Uint8Array;
}

/** The bytes that `member` signed for this vote. The buffer is shared and must not be changed. */
export function voteStatement(
  domain: Domain,
  member: MemberId,
  type: VoteType,
  vote: Vote,
): Uint8Array {
  let known = encodedVoteCache.get(domain);
  if (known === undefined || known.size >= CACHED_DIGESTS_MAX) {
    known = new Map();
    encodedVoteCache.set(domain, known);
  }
  const { view, sequence, digest } = vote;
  const votes = known.get(digest) ?? [];
  for (const each of votes) {
    const isSamePlace = each.view === view && each.sequence === sequence;
    if (each.member === member && isSamePlace && each.type === type) return each.statement;
  }
  const statement = encode(domain, member, { type, vote });
  if (votes.push({ member, type, view, sequence, statement }) > CACHED_PER_DIGEST_MAX)
    votes.shift();
  known.set(digest, votes);
  return statement;
}

/**
 * A decode cache, because a NEW-VIEW and its contents are decoded several times during validation.
 */
const readStatements = new WeakMap<Uint8Array, { domain: Domain; statement: Statement | null }>();

/** Returns null for a statement that is malformed, not canonical, or from another domain. */
export function decodeStatement(domain: Domain, bytes: Uint8Array): Statement | null {
  const known = readStatements.get(bytes);
  if (known?.domain === domain) return known.statement;
  const statement = decode(domain, bytes);
  readStatements.set(bytes, { domain, statement });
  return statement;
}

function decode(domain: Domain, bytes: Uint8Array): Statement | null {
  try {
    const wire = dwcp.PbftStatement.decode(bytes);
    const isOurs =
      wire.domain === DOMAIN && wire.group === domain.group && wire.epoch === domain.epoch;
    const body = isOurs ? bodyFromWire(wire) : null;
    if (body === null || !isNumber(wire.member)) return null;
    const statement = { member: wire.member, body };
    return isEqual(encodeStatement(domain, statement), bytes) ? statement : null;
  } catch {
    return null;
  }
}

/**
 * The PBFT group and the log number (`epoch`) that a signed message claims to belong to, or null if
 * the message is malformed.
 */
export function decodeDomain(bytes: Uint8Array): Domain | null {
  try {
    const { group, epoch } = dwcp.PbftStatement.decode(bytes);
    return typeof group === 'string' && isNumber(epoch) ? { group, epoch } : null;
  } catch {
    return null;
  }
}

function bodyToWire(body: Body): dwcp.IPbftStatement {
  switch (body.type) {
    case 'request':
      return { request: { number: body.number, operations: [...body.operations] } };
    case 'viewChange': {
      const stable = body.stable && certificateToWire(body.stable);
      const prepared = body.prepared.map(certificateToWire);
      return { viewChange: { view: body.view, stable, prepared } };
    }
    case 'newView':
      return { newView: { view: body.view, viewChanges: [...body.viewChanges] } };
    default:
      return { [body.type]: voteToWire(body.vote) };
  }
}

function bodyFromWire(wire: dwcp.PbftStatement): Body | null {
  const { request, viewChange, newView } = wire;
  if (request) return requestFromWire(request);
  if (viewChange) return viewChangeFromWire(viewChange);
  if (newView) {
    const viewChanges = allOrNull((newView.viewChanges ?? []).map(signedFromWire));
    const { view } = newView;
    if (!isNumber(view) || viewChanges === null) return null;
    return { type: 'newView', view, viewChanges };
  }
  for (const type of VOTES) {
    const vote = voteFromWire(wire[type]);
    if (vote !== null && (vote.view === 0) === (type === 'checkpoint')) return { type, vote };
  }
  return null;
}

function requestFromWire({ number, operations }: dwcp.IPbftRequest): Request | null {
  return isNumber(number) ? { type: 'request', number, operations: operations ?? [] } : null;
}

function viewChangeFromWire(wire: dwcp.IPbftViewChange): ViewChange | null {
  const { view } = wire;
  const stable = wire.stable ? certificateFromWire(wire.stable) : null;
  const prepared = allOrNull((wire.prepared ?? []).map(certificateFromWire));
  if (!isNumber(view) || prepared === null || (stable === null) !== !wire.stable) return null;
  return { type: 'viewChange', view, stable, prepared };
}

export function certificateToWire({ vote, signatures }: Certificate): dwcp.IPbftCertificate {
  return { vote: voteToWire(vote), signatures: [...signatures] };
}

export function certificateFromWire(
  wire: dwcp.IPbftCertificate | null | undefined,
): Certificate | null {
  const vote = voteFromWire(wire?.vote);
  const signatures = allOrNull(
    (wire?.signatures ?? []).map(({ member, signature }) => {
      const isWhole = isNumber(member) && signature?.length === SIGNATURE_BYTES;
      return isWhole ? { member, signature } : null;
    }),
  );
  return vote === null || signatures === null ? null : { vote, signatures };
}

export function signedFromWire(wire: dwcp.IPbftSigned | null | undefined): Signed | null {
  const { statement, signature } = wire ?? {};
  if (!statement || signature?.length !== SIGNATURE_BYTES) return null;
  return { statement, signature };
}

export function voteToWire({ view, sequence, digest }: Vote): dwcp.IPbftVote {
  return { view: view || null, sequence, digest };
}

export function voteFromWire(wire: dwcp.IPbftVote | null | undefined): Vote | null {
  const { view, sequence, digest } = wire ?? {};
  if (!isNumber(sequence) || typeof digest !== 'string' || !DIGEST.test(digest)) return null;
  if (!view) return { view: 0, sequence, digest };
  return isNumber(view) ? { view, sequence, digest } : null;
}

export function isNumber(value: unknown): value is number {
  return Number.isSafeInteger(value) && (value as number) > 0 && (value as number) <= NUMBER_MAX;
}

/** Returns the values, or null if any of them is null. */
export function allOrNull<T>(values: readonly (T | null)[]): readonly T[] | null {
  const all = values.filter((value) => value !== null);
  return all.length === values.length ? all : null;
}
