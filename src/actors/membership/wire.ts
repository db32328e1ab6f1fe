/** Encodes and decodes SWIM messages. All validation of a peer's message happens here. */

import { dwcp } from '#wire';
import type { Health, MembershipMessage, MemberUpdate } from '../../protocols/membership/types.ts';
import { isNodeId } from '../../util/input/name.ts';
import { tryDecode } from '../../util/protobuf.ts';

const INCARNATION_PROOF_BYTES_MAX = 8 * 1024;
const HEALTH_BY_WIRE_VALUE: readonly Health[] = ['alive', 'suspect', 'dead'];

export function encodeMembership(message: MembershipMessage): Uint8Array {
  const { incarnation, proof, digest, statements } = message;
  const wireStatements = statements.map(({ health, ...rest }) => ({
    health: HEALTH_BY_WIRE_VALUE.indexOf(health),
    ...rest,
  }));
  const body = { [message.type === 'gossip' ? 'news' : message.type]: message };
  return dwcp.MembershipMessage.encode({
    incarnation,
    proof,
    digest,
    statements: wireStatements,
    ...body,
  }).finish();
}

/** Returns null for a malformed message, or for a message type of a newer release. */
export function decodeMembership(body: Uint8Array): MembershipMessage | null {
  const wire = tryDecode(dwcp.MembershipMessage, body);
  if (wire === null) return null;
  const statements = wire.statements.map(statementFromWire);
  const { incarnation, digest } = wire;
  const validStatements = statements.filter((statement) => statement !== null);
  if (validStatements.length < statements.length || !isSafeCounter(incarnation)) return null;
  const commonFields = {
    incarnation,
    proof: proofFromWire(wire.proof),
    digest,
    statements: validStatements,
  };
  const { ping, ack, ask, asked, news: message, table } = wire;
  if (message) return { type: 'gossip', ...commonFields };
  if (table) return { type: 'table', wantsAnswer: table.wantsAnswer, ...commonFields };
  const sequence = (ping ?? ack ?? ask ?? asked)?.sequence ?? 0;
  if (!isSafeCounter(sequence)) return null;
  if (asked) return { type: 'asked', sequence, ...commonFields };
  if (ask)
    return isNodeId(ask.member)
      ? { type: 'ask', sequence, member: ask.member, ...commonFields }
      : null;
  const origin = (ping ?? ack)?.origin || null;
  if (origin !== null && !isNodeId(origin)) return null;
  if (ping) return { type: 'ping', sequence, origin, ...commonFields };
  return ack ? { type: 'ack', sequence, origin, ...commonFields } : null;
}

function statementFromWire(wire: dwcp.MemberStatement): MemberUpdate | null {
  const { member, accuser, incarnation } = wire;
  const health = HEALTH_BY_WIRE_VALUE[wire.health];
  if (!isNodeId(member) || health === undefined || !isSafeCounter(incarnation)) return null;
  const statement = { member, health, incarnation, proof: proofFromWire(wire.proof) };
  if (!accuser) return statement;
  return isNodeId(accuser) ? { ...statement, accuser } : null;
}

/** Copies the bytes, because a subarray would keep its whole frame in memory. */
function proofFromWire(bytes: Uint8Array): Uint8Array | null {
  return bytes.length > 0 && bytes.length <= INCARNATION_PROOF_BYTES_MAX
    ? new Uint8Array(bytes)
    : null;
}

/** Whether `value` is a counter that can still be incremented safely. */
export function isSafeCounter(value: number): boolean {
  return Number.isSafeInteger(value + 1) && value >= 0;
}
