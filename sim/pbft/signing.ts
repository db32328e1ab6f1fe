/**
 * Fake signatures, which have the real length and depend on the statement and the signer. They
 * could be forged, but no Byzantine behaviour signs for another member.
 */
import { hash } from 'node:crypto';
import type { SignatureCheck } from '../../src/ports/group/signatures.ts';
import type { MemberId } from '../../src/protocols/pbft/types.ts';
import { areBytesEqual } from '../../src/util/equal-bytes.ts';

/**
 * Caches signatures by statement object. Messages are passed by reference, so signer and verifier
 * usually see the same object.
 */
const known = new WeakMap<
  Uint8Array,
  { readonly member: MemberId; readonly signature: Uint8Array }
>();

export function simulatedSignature(member: MemberId, statement: Uint8Array): Uint8Array {
  const last = known.get(statement);
  if (last?.member === member) return last.signature;
  const signature = Buffer.from(hash('sha256', statement, 'binary').repeat(2), 'binary');
  signature.writeUInt32LE(member, 32);
  known.set(statement, { member, signature });
  return signature;
}

export function isSimulatedSignature({ member, statement, signature }: SignatureCheck): boolean {
  const right = simulatedSignature(member, statement);
  return right === signature || areBytesEqual(signature, right);
}

export function sha256(bytes: Uint8Array): string {
  return hash('sha256', bytes, 'hex');
}
