/** Requests in the order in which they run, and the bytes that a digest names. */
import { dwcp } from '#wire';
import { allOf, decodeStatement, signedFromWire } from './statement.ts';
import type { Domain, MemberId, Request, Signed } from './types.ts';

export interface BatchedRequest {
  readonly member: MemberId;
  readonly request: Request;
  readonly signed: Signed;
}

/** Fills a gap in a new view. */
export const NULL_BATCH: Uint8Array = new Uint8Array();

export function encodeBatch(requests: readonly Signed[]): Uint8Array {
  return dwcp.PbftBatch.encode({ requests: [...requests] }).finish();
}

/** A batch is read when it is proposed, and again when it runs. */
const readBatches = new WeakMap<
  Uint8Array,
  { domain: Domain; requests: readonly BatchedRequest[] | null }
>();

/** Null when the batch holds anything but requests. */
export function decodeBatch(domain: Domain, bytes: Uint8Array): readonly BatchedRequest[] | null {
  const known = readBatches.get(bytes);
  if (known?.domain === domain) return known.requests;
  const requests = decode(domain, bytes);
  readBatches.set(bytes, { domain, requests });
  return requests;
}

function decode(domain: Domain, bytes: Uint8Array): readonly BatchedRequest[] | null {
  try {
    const signed = allOf((dwcp.PbftBatch.decode(bytes).requests ?? []).map(signedFromWire));
    return allOf((signed ?? [null]).map((each) => each && requestIn(domain, each)));
  } catch {
    return null;
  }
}

function requestIn(domain: Domain, signed: Signed): BatchedRequest | null {
  const statement = decodeStatement(domain, signed.statement);
  if (statement?.body.type !== 'request') return null;
  return { member: statement.member, request: statement.body, signed };
}
