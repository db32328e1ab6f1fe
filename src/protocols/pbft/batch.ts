/**
 * Encodes a batch: signed requests in execution order. Votes refer to the digest of these bytes.
 */
import { dwcp } from '#wire';
import { allOrNull, decodeStatement, signedFromWire } from './statement.ts';
import type { Domain, MemberId, Request, Signed } from './types.ts';

export interface BatchedRequest {
  readonly member: MemberId;
  readonly request: Request;
  readonly signed: Signed;
}

/** The null request, which fills a gap in the sequence numbers after a view change. */
export const NULL_BATCH: Uint8Array = new Uint8Array();

export function encodeBatch(requests: readonly Signed[]): Uint8Array {
  return dwcp.PbftBatch.encode({ requests: [...requests] }).finish();
}

/** A decode cache, because a batch is decoded when it is proposed and again when it executes. */
const readBatches = new WeakMap<
  Uint8Array,
  { domain: Domain; requests: readonly BatchedRequest[] | null }
>();

/** Returns null if the batch is malformed or contains anything but requests. */
export function decodeBatch(domain: Domain, bytes: Uint8Array): readonly BatchedRequest[] | null {
  const cachedBatch = readBatches.get(bytes);
  if (cachedBatch?.domain === domain) return cachedBatch.requests;
  const requests = decode(domain, bytes);
  readBatches.set(bytes, { domain, requests });
  return requests;
}

function decode(domain: Domain, bytes: Uint8Array): readonly BatchedRequest[] | null {
  try {
    const signed = allOrNull((dwcp.PbftBatch.decode(bytes).requests ?? []).map(signedFromWire));
    return allOrNull((signed ?? [null]).map((each) => each && decodeRequest(domain, each)));
  } catch {
    return null;
  }
}

function decodeRequest(domain: Domain, signed: Signed): BatchedRequest | null {
  const statement = decodeStatement(domain, signed.statement);
  if (statement?.body.type !== 'request') return null;
  return { member: statement.member, request: statement.body, signed };
}
