/**
 * Ed25519 on libuv's thread pool, so that verifying many signatures does not block the event loop.
 */
import { createPublicKey, type KeyObject, sign, verify } from 'node:crypto';
import type { SignatureCheck, Signatures } from '../ports/group/signatures.ts';
import { DwcpError, failed, succeeded } from '../util/errors.ts';

export interface GroupKeys {
  readonly privateKey: KeyObject;
  /** The members' raw 32-byte keys. Member 1 is at index 0. */
  readonly publicKeys: readonly Uint8Array[];
}

/** The bytes that precede a raw key in its SPKI encoding (RFC 8410). */
const SPKI_PREFIX = Buffer.from('302a300506032b6570032100', 'hex');

export function publicKeyOf(raw: Uint8Array): KeyObject {
  const key = Buffer.concat([SPKI_PREFIX, raw]);
  return createPublicKey({ key, format: 'der', type: 'spki' });
}

export function rawPublicKey(key: KeyObject): Uint8Array {
  const spki = createPublicKey(key).export({ format: 'der', type: 'spki' });
  return new Uint8Array(spki.subarray(SPKI_PREFIX.length));
}

export function createEd25519Signatures({ privateKey, publicKeys }: GroupKeys): Signatures {
  const keys = publicKeys.map(publicKeyOf);
  return {
    sign: (statement, done) => {
      sign(null, statement, privateKey, (error, signature) => {
        if (error === null) return done(succeeded(new Uint8Array(signature)));
        done(
          failed(
            new DwcpError(
              'ERR_DWCP_IDENTITY',
              `this host cannot sign its messages to the cluster (PBFT consensus) with its Ed25519 private key: ${error.message}`,
              {
                hint: 'The agent generates this key and keeps it in its data directory. Check that the OpenSSL of Node.js allows Ed25519, then restart the agent.',
              },
            ),
          ),
        );
      });
    },
    verify: (checks, done) => {
      const valid = checks.map(() => false);
      let pendingCount = checks.length;
      if (pendingCount === 0) setImmediate(done, succeeded(valid));
      for (const [at, { member, statement, signature }] of checks.entries()) {
        const answer = (isValid: boolean): void => {
          valid[at] = isValid;
          pendingCount -= 1;
          if (pendingCount === 0) done(succeeded(valid));
        };
        const key = keys[member - 1];
        if (key === undefined) setImmediate(answer, false);
        else
          verify(null, statement, key, signature, (error, matches) =>
            answer(error === null && matches),
          );
      }
    },
  };
}

/** Verifies one signature synchronously, for callers that may block. */
export function isSignedBy(
  publicKeys: readonly Uint8Array[],
  { member, statement, signature }: SignatureCheck,
): boolean {
  const raw = publicKeys[member - 1];
  return raw !== undefined && verify(null, statement, publicKeyOf(raw), signature);
}
