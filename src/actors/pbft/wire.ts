/** Encodes and decodes PBFT messages. Decoding never throws, and returns null for invalid input. */

import { dwcp } from '#wire';
import {
  certificateFromWire,
  certificateToWire,
  isPositiveCounter,
  signedFromWire,
} from '../../protocols/pbft/statement.ts';
import type { Message, StatementMessage } from '../../protocols/pbft/types.ts';
import { tryDecode } from '../../util/protobuf.ts';

const DIGEST_PATTERN = /^[0-9a-f]{64}$/;

export function encodeMessage(group: string, message: Message): Uint8Array {
  return dwcp.PbftMessage.encode({ group, ...toWire(message) }).finish();
}

function toWire(message: Message): dwcp.IPbftMessage {
  switch (message.type) {
    case 'statement':
      return { said: message };
    case 'status':
      return { status: message };
    case 'committed': {
      const { certificate, batch } = message;
      return { committed: { certificate: certificateToWire(certificate), batch } };
    }
    case 'stable': {
      const { certificate, chunks } = message;
      return { stable: { certificate: certificateToWire(certificate), chunks } };
    }
    case 'recollect':
      return { recollect: true };
    case 'reminder':
      return { reminder: { word: message.word } };
    case 'fetch':
      return { fetch: { [message.what]: message.digest } };
    default:
      return { [message.type]: message.bytes };
  }
}

export function decodeMessage(group: string, bytes: Uint8Array): Message | null {
  const wire = tryDecode(dwcp.PbftMessage, bytes);
  return wire?.group === group ? fromWire(wire) : null;
}

function fromWire(wire: dwcp.PbftMessage): Message | null {
  const { said: message, status, committed, stable, fetch, batch, chunk } = wire;
  if (message) return statementMessageFromWire(message);
  if (status) return viewStatusFromWire(status);
  if (wire.recollect) return { type: 'recollect' };
  if (wire.reminder) return { type: 'reminder', word: signedFromWire(wire.reminder.word) };
  if (committed) {
    const certificate = certificateFromWire(committed.certificate);
    return certificate && { type: 'committed', certificate, batch: committed.batch };
  }
  if (stable) {
    const certificate = certificateFromWire(stable.certificate);
    const { chunks } = stable;
    return certificate && chunks.every(isDigest) ? { type: 'stable', certificate, chunks } : null;
  }
  if (fetch) return fetchFromWire(fetch);
  if (batch) return { type: 'batch', bytes: batch };
  return chunk ? { type: 'chunk', bytes: chunk } : null;
}

function fetchFromWire(wire: dwcp.PbftFetch): Message | null {
  const what = wire.batch ? 'batch' : 'chunk';
  const digest = wire[what];
  return isDigest(digest) ? { type: 'fetch', what, digest } : null;
}

function statementMessageFromWire(wire: dwcp.PbftSaid): StatementMessage | null {
  const signed = signedFromWire(wire.signed);
  const { proposalSignature } = wire;
  if (signed === null) return null;
  return {
    type: 'statement',
    signed: { statement: copyOf(signed.statement), signature: copyOf(signed.signature) },
    batch: wire.batch,
    proposalSignature: proposalSignature?.length === 64 ? copyOf(proposalSignature) : null,
  };
}

/**
 * Copies bytes out of a network frame. Votes are kept for a long time, and a subarray would keep
 * the whole frame in memory.
 */
function copyOf(view: Uint8Array): Uint8Array {
  return new Uint8Array(view);
}

function viewStatusFromWire({ view, active, stable, executed }: dwcp.PbftStatus): Message | null {
  const areCountersValid = [stable, executed].every(
    (each) => each === 0 || isPositiveCounter(each),
  );
  if (!isPositiveCounter(view) || !areCountersValid) return null;
  return { type: 'status', view, active, stable, executed };
}

function isDigest(value: unknown): value is string {
  return typeof value === 'string' && DIGEST_PATTERN.test(value);
}
