/** Encodes and decodes SWIM messages. All validation of a peer's message happens here. */

import { dwcp } from '#wire';
import type { Health, MembershipMessage, MemberUpdate } from '../../protocols/membership/types.ts';
import { isNodeId } from '../../util/input/name.ts';

const INCARNATION_PROOF_BYTES_MAX = 8 * 1024;
const HEALTH_BY_WIRE_VALUE: readonly Health[] = ['alive', 'suspect', 'dead'];

export function encodeMembership(message: MembershipMessage): Uint8Array {
  const { incarnation, proof, digest, statements } = message;
  const wireStatements = statements.map(({ health, ...rest }) => ({
    ...rest,
    health: HEALTH_BY_WIRE_VALUE.indexOf(health),
  }));
  const wire = {
    incarnation,
    proof,
    digest,
    statements: wireStatements,
    ...messageBodyToWire(message),
  };
  return dwcp.MembershipMessage.encode(wire).finish();
}

function messageBodyToWire(
  message: MembershipMessage,
): Partial<dwcp.MembershipMessage.$Properties> {
  switch (message.type) {
    case 'ping':
    case 'ack': {
      const { sequence, origin } = message;
      return { [message.type]: { sequence, origin: origin ?? '' } };
    }
    case 'ask':
      return { ask: { sequence: message.sequence, member: message.member } };
    case 'asked':
      return { asked: { sequence: message.sequence } };
    case 'gossip':
      return { news: {} };
    case 'table':
      return { table: { wantsAnswer: message.wantsAnswer } };
  }
}

/** Returns null for a malformed message, or for a message type of a newer release. */
export function decodeMembership(body: Uint8Array): MembershipMessage | null {
  const wire = tryDecode(dwcp.MembershipMessage, body);
  if (wire === null) return null;
  const statements = (wire.statements ?? []).map(statementFromWire);
  const incarnation = wire.incarnation ?? 0;
  const validStatements = statements.filter((statement) => statement !== null);
  if (validStatements.length < statements.length || !isSafeCounter(incarnation)) return null;
  const commonFields = {
    incarnation,
    proof: proofFromWire(wire.proof),
    digest: wire.digest ?? 0,
    statements: validStatements,
  };
  const { ping, ack, ask, asked, news: message, table } = wire;
  if (message) return { type: 'gossip', ...commonFields };
  if (table) return { type: 'table', wantsAnswer: table.wantsAnswer ?? false, ...commonFields };
  const sequence = (ping ?? ack ?? ask ?? asked)?.sequence ?? 0;
  if (!isSafeCounter(sequence)) return null;
  if (asked) return { type: 'asked', sequence, ...commonFields };
  if (ask)
    return isValidHostName(ask.member)
      ? { type: 'ask', sequence, member: ask.member, ...commonFields }
      : null;
  const origin = (ping ?? ack)?.origin || null;
  if (origin !== null && !isValidHostName(origin)) return null;
  if (ping) return { type: 'ping', sequence, origin, ...commonFields };
  return ack ? { type: 'ack', sequence, origin, ...commonFields } : null;
}

function statementFromWire(wire: dwcp.IMemberStatement): MemberUpdate | null {
  const { member, accuser } = wire;
  const health = HEALTH_BY_WIRE_VALUE[wire.health ?? 0];
  const incarnation = wire.incarnation ?? 0;
  if (!isValidHostName(member) || health === undefined || !isSafeCounter(incarnation)) return null;
  const statement = { member, health, incarnation, proof: proofFromWire(wire.proof) };
  if (!accuser) return statement;
  return isValidHostName(accuser) ? { ...statement, accuser } : null;
}

/** Copies the bytes, because a subarray would keep its whole frame in memory. */
function proofFromWire(bytes: Uint8Array | null | undefined): Uint8Array | null {
  return bytes && bytes.length > 0 && bytes.length <= INCARNATION_PROOF_BYTES_MAX
    ? new Uint8Array(bytes)
    : null;
}

/** Decodes a protobuf message of the given `type`. Returns null if the bytes are not valid. */
export function tryDecode<T>(type: { decode(bytes: Uint8Array): T }, bytes: Uint8Array): T | null {
  try {
    return type.decode(bytes);
  } catch {
    return null;
  }
}

export function isValidHostName(text: string | null | undefined): text is string {
  return isNodeId(text);
}

/** Whether `value` is a counter that can still be incremented safely. */
export function isSafeCounter(value: number): boolean {
  return Number.isSafeInteger(value + 1) && value >= 0;
}
