/** Relay messages to and from their wire form. A peer's invalid message decodes to null. */

import { dwcp } from '#wire';
import type { RelayMessage } from '../../protocols/relay/types.ts';
import { tryDecode } from '../../util/protobuf.ts';

const TARGET_CHARS_MAX = 256;
const REASON_CHARS_MAX = 1_000;
const LISTED_CONNECTIONS_MAX = 4_096;

export function encodeRelay(message: RelayMessage): Uint8Array {
  return dwcp.RelayMessage.encode(toWire(message)).finish();
}

function toWire(message: RelayMessage): dwcp.IRelayMessage {
  switch (message.type) {
    case 'open':
      return {
        connection: message.connection,
        open: { target: message.target, encoded: message.isEncoded },
      };
    case 'opened':
      return { connection: message.connection, opened: { encoded: message.isEncoded } };
    case 'ended':
      return { connection: message.connection, ended: {} };
    case 'closed':
      return { connection: message.connection, closed: { reason: message.reason } };
    case 'held':
      return { held: { connections: message.connections } };
  }
}

export function decodeRelay(bytes: Uint8Array): RelayMessage | null {
  const wire = tryDecode(dwcp.RelayMessage, bytes);
  if (wire === null) return null;
  const { open, opened, ended, closed, held } = wire;
  if (held) {
    const { connections } = held;
    const fits =
      connections.length <= LISTED_CONNECTIONS_MAX && connections.every(Number.isSafeInteger);
    return fits ? { type: 'held', connections } : null;
  }
  const connection = wire.connection;
  if (!Number.isSafeInteger(connection) || connection <= 0) return null;
  if (open) {
    const { target } = open;
    if (target.length > TARGET_CHARS_MAX) return null;
    return { type: 'open', connection, target, isEncoded: open.encoded };
  }
  if (opened) return { type: 'opened', connection, isEncoded: opened.encoded };
  if (ended) return { type: 'ended', connection };
  if (closed) {
    return { type: 'closed', connection, reason: closed.reason.slice(0, REASON_CHARS_MAX) };
  }
  return null;
}
