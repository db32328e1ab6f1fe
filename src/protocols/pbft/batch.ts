/**
 * Encodes a batch: signed requests in execution order. Votes refer to the digest of these bytes.
 */

import { dwcp } from '#wire';
import { tryDecode } from '../../util/protobuf.ts';
import { allOrNull, decodeStatement, signedFromWire } from './statement.ts';
import type { MemberId, Request, SignedStatement, SigningDomain } from './types.ts';

export interface BatchedRequest {
  readonly member: MemberId;
  readonly request: Request;
  readonly signed: SignedStatement;
}

/** The null request, which fills a gap in the sequence numbers after a view change. */
export const NULL_BATCH: Uint8Array = new Uint8Array();

export function encodeBatch(requests: readonly SignedStatement[]): Uint8Array {
  return dwcp.PbftBatch.encode({ requests }).finish();
}

/** A decode cache, because a batch is decoded when it is proposed and again when it executes. */
const decodedBatchCache = new WeakMap<
  Uint8Array,
  { domain: SigningDomain; requests: readonly BatchedRequest[] | null }
>();

/** Returns null if the batch is malformed or contains anything but requests. */
export function decodeBatch(
  domain: SigningDomain,
  bytes: Uint8Array,
): readonly BatchedRequest[] | null {
  const cachedBatch = decodedBatchCache.get(bytes);
  if (cachedBatch?.domain === domain) return cachedBatch.requests;
  const requests = decodeBatchUncached(domain, bytes);
  decodedBatchCache.set(bytes, { domain, requests });
  return requests;
}

function decodeBatchUncached(
  domain: SigningDomain,
  bytes: Uint8Array,
): readonly BatchedRequest[] | null {
  const signed = allOrNull(
    tryDecode(dwcp.PbftBatch, bytes)?.requests.map(signedFromWire) ?? [null],
  );
  return signed && allOrNull(signed.map((each) => decodeRequest(domain, each)));
}

function decodeRequest(domain: SigningDomain, signed: SignedStatement): BatchedRequest | null {
  const statement = decodeStatement(domain, signed.statement);
  if (statement?.body.type !== 'request') return null;
  return { member: statement.member, request: statement.body, signed };
}
