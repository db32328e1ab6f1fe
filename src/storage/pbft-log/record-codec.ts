import { dwcp } from '#wire';
import {
  certificateFromWire,
  certificateToWire,
  isPositiveCounter,
  signedFromWire,
  voteFromWire,
  voteToWire,
} from '../../protocols/pbft/statement.ts';
import type { PbftRecord } from '../../protocols/pbft/types.ts';
import { tryDecode } from '../../util/protobuf.ts';

export function encodeRecord(record: PbftRecord): Uint8Array {
  return dwcp.PbftRecord.encode(toWire(record)).finish();
}

function toWire(record: PbftRecord): dwcp.IPbftRecord {
  switch (record.type) {
    case 'stable': {
      const { certificate, state } = record;
      return { stable: { certificate: certificate && certificateToWire(certificate), state } };
    }
    case 'batch':
      return { batch: record.bytes };
    case 'accepted':
      return { accepted: { vote: voteToWire(record.vote), signature: record.signature } };
    case 'prepared':
      return { prepared: certificateToWire(record.certificate) };
    case 'closed':
      return { closed: record.view };
    case 'entered':
      return { entered: record.newView };
  }
}

/** Returns null for bytes that are not a valid record. */
export function decodeRecord(bytes: Uint8Array): PbftRecord | null {
  const wire = tryDecode(dwcp.PbftRecord, bytes);
  return wire && fromWire(wire);
}

function fromWire(wire: dwcp.PbftRecord): PbftRecord | null {
  const { stable, batch, accepted, prepared, closed, entered } = wire;
  if (stable) {
    const certificate = certificateFromWire(stable.certificate);
    if (certificate === null && stable.certificate) return null;
    return { type: 'stable', certificate, state: stable.state };
  }
  if (batch) return { type: 'batch', bytes: batch };
  if (accepted) {
    const vote = voteFromWire(accepted.vote);
    const signature = accepted.signature.length ? accepted.signature : null;
    return vote === null ? null : { type: 'accepted', vote, signature };
  }
  if (prepared) {
    const certificate = certificateFromWire(prepared);
    return certificate === null ? null : { type: 'prepared', certificate };
  }
  if (isPositiveCounter(closed)) return { type: 'closed', view: closed };
  const newView = signedFromWire(entered);
  return newView === null ? null : { type: 'entered', newView };
}
