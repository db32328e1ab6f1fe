/** A join token: what a new host needs to find the CA's host, to trust it, and to be trusted by it. */

import { createHash, X509Certificate } from 'node:crypto';
import { DwcpError } from '../../util/errors.ts';
import { type Address, formatAddress } from '../../util/input/address.ts';
import { isNodeId } from '../../util/input/name.ts';
import { address } from '../../util/input/schemas.ts';

export interface JoinToken {
  /** The only name that the token grants. */
  readonly host: string;
  /** The CA's host. Its name is checked too, or any member could pose as it and steal the secret. */
  readonly issuer: string;
  readonly address: Address;
  /** The SHA-256 of the CA's certificate. Like `secret`, in hexadecimal. */
  readonly pin: string;
  readonly secret: string;
}

const TOKEN_PREFIX = 'dwcp1-';
const AUTHORITY_PIN_BYTES = 32;
export const SECRET_BYTES = 16;
const CHECKSUM_BYTES = 4;

export function sha256(data: string | Uint8Array): string {
  return createHash('sha256').update(data).digest('hex');
}

export function authorityPinOf(authority: string | Uint8Array): string {
  return sha256(new X509Certificate(authority).raw);
}

export function encodeToken(token: JoinToken): string {
  const names = [token.host, token.issuer, formatAddress(token.address)].join(' ');
  const body = Buffer.concat([Buffer.from(token.pin + token.secret, 'hex'), Buffer.from(names)]);
  const checksum = Buffer.from(sha256(body), 'hex').subarray(0, CHECKSUM_BYTES);
  return TOKEN_PREFIX + Buffer.concat([body, checksum]).toString('base64url');
}

/** Ignores white space, which a terminal or a mail program may have added. */
export function decodeToken(pastedToken: string): JoinToken {
  const text = pastedToken.replace(/\s/g, '');
  if (!text.startsWith(TOKEN_PREFIX))
    throw invalidTokenError(`it does not begin with "${TOKEN_PREFIX}"`);
  const body = Buffer.from(text.slice(TOKEN_PREFIX.length), 'base64url').subarray(
    0,
    -CHECKSUM_BYTES,
  );
  const secretEnd = AUTHORITY_PIN_BYTES + SECRET_BYTES;
  const [host, issuer, addressText] = body.subarray(secretEnd).toString().split(' ');
  const issuerAddress = address.safeParse(addressText).data;
  if (isNodeId(host) && isNodeId(issuer) && issuerAddress !== undefined) {
    const [pin, secret] = [
      body.toString('hex', 0, AUTHORITY_PIN_BYTES),
      body.toString('hex', AUTHORITY_PIN_BYTES, secretEnd),
    ];
    const token = { host, issuer, address: issuerAddress, pin, secret };
    if (encodeToken(token) === text) return token;
  }
  throw invalidTokenError('it was altered or cut short');
}

function invalidTokenError(why: string): DwcpError {
  return new DwcpError('ERR_DWCP_IDENTITY', `this is not a valid join token: ${why}`, {
    hint: 'Copy the whole token that "dwcp init" or "dwcp token HOST" printed.',
  });
}
