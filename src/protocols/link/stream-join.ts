/**
 * Authenticates a bulk stream as part of a link. The key is the control channel's TLS exporter
 * secret, which only its two authenticated ends know.
 *
 *   listener -> dialler   challenge
 *   dialler -> listener   StreamJoin   mac = HMAC(secret, 'dwcp join' | challenge | every field)
 *   listener -> dialler   StreamAccept mac = HMAC(secret, 'dwcp accept' | challenge | nonce)
 */

import { dwcp } from '#wire';
import { concatBytes } from '../../util/concat-bytes.ts';
import { DwcpError, failed, type Outcome, succeeded } from '../../util/errors.ts';
import { tryDecode } from '../../util/protobuf.ts';
import { equalBytesConstantTime } from './handshake.ts';

/** HMAC-SHA-256. It is passed in, because protocol state machines may not import `node:crypto`. */
export type Hmac = (key: Uint8Array, data: Uint8Array) => Uint8Array;

/** The key that both ends derive from the control channel. The key is never sent. */
export interface JoinKey {
  readonly hmac: Hmac;
  readonly secret: Uint8Array;
}

export interface JoinRequest {
  readonly node: string;
  readonly streamIndex: number;
  readonly nonce: Uint8Array;
}

export const NONCE_BYTES = 16;
const LINK_ID_BYTES = 16;

function linkIdOf(key: JoinKey): Uint8Array {
  return key.hmac(key.secret, encodeAscii('dwcp link id')).slice(0, LINK_ID_BYTES);
}

export function encodeJoinRequest(
  key: JoinKey,
  challenge: Uint8Array,
  request: JoinRequest,
): Uint8Array {
  const { node, streamIndex, nonce } = request;
  const linkId = linkIdOf(key);
  const mac = key.hmac(key.secret, joinMacInput(challenge, linkId, request));
  return dwcp.StreamJoin.encode({ node, linkId, streamIndex, nonce, mac }).finish();
}

/**
 * The host name in a bulk stream's handshake message, not yet verified. Null if it is malformed.
 */
export function unverifiedNodeIdOf(message: Uint8Array): string | null {
  return tryDecode(dwcp.StreamJoin, message)?.node ?? null;
}

export function verifyJoinRequest(
  key: JoinKey,
  peer: string,
  challenge: Uint8Array,
  message: Uint8Array,
): Outcome<JoinRequest> {
  const join = tryDecode(dwcp.StreamJoin, message);
  const refuse = (why: string): Outcome<JoinRequest> =>
    failed(
      new DwcpError(
        'ERR_DWCP_IDENTITY',
        `an incoming data connection for migrations with ${peer} was refused: ${why}`,
        {
          hint: 'The data connection is retried automatically. If this repeats, check what else connects to the bulk port.',
        },
      ),
    );
  if (join === null) return refuse('its handshake is malformed');
  const linkId = linkIdOf(key);
  const { node, streamIndex } = join;
  const nonce = Uint8Array.from(join.nonce);
  if (node !== peer) return refuse(`it claims to come from ${node}`);
  if (nonce.length !== NONCE_BYTES) return refuse('its nonce has the wrong length');
  if (!equalBytesConstantTime(linkId, join.linkId)) {
    return refuse('it belongs to another control channel');
  }
  const request = { node, streamIndex, nonce };
  const mac = key.hmac(key.secret, joinMacInput(challenge, linkId, request));
  if (!equalBytesConstantTime(mac, join.mac))
    return refuse('its MAC is wrong (the authentication code of its handshake)');
  return succeeded(request);
}

export function encodeJoinAccept(
  key: JoinKey,
  challenge: Uint8Array,
  nonce: Uint8Array,
): Uint8Array {
  const mac = key.hmac(key.secret, concatBytes([encodeAscii('dwcp accept'), challenge, nonce]));
  return dwcp.StreamAccept.encode({ mac }).finish();
}

export function verifyJoinAccept(
  key: JoinKey,
  challenge: Uint8Array,
  nonce: Uint8Array,
  message: Uint8Array,
): boolean {
  const accept = tryDecode(dwcp.StreamAccept, message);
  const mac = key.hmac(key.secret, concatBytes([encodeAscii('dwcp accept'), challenge, nonce]));
  return accept !== null && equalBytesConstantTime(mac, accept.mac);
}

/**
 * The MAC's input. Every field is fixed-length or length-prefixed, so the encoding is unambiguous.
 */
function joinMacInput(challenge: Uint8Array, linkId: Uint8Array, request: JoinRequest): Uint8Array {
  const node = encodeAscii(request.node);
  const lengthAndIndex = new Uint8Array(8);
  new DataView(lengthAndIndex.buffer).setUint32(0, node.length);
  new DataView(lengthAndIndex.buffer).setUint32(4, request.streamIndex);
  return concatBytes([
    encodeAscii('dwcp join'),
    challenge,
    lengthAndIndex,
    node,
    linkId,
    request.nonce,
  ]);
}

/** Names here are ASCII: node ids and our own labels. */
function encodeAscii(value: string): Uint8Array {
  return Uint8Array.from(value, (letter) => letter.charCodeAt(0) & 0xff);
}
