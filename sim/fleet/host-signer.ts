/**
 * Simulates `HostSigner`. A signature is a checksum of signer and text, which simulated attackers never
 * forge.
 */
import type { HostSigner } from '../../src/ports/group/host-signer.ts';
import { nameHash } from '../../src/protocols/membership/name-hash.ts';

const SHIFTS = [0, 8, 16, 24] as const;

/** `proofBytes` pads each proof, for callers that count bytes on the wire. */
export function simHostSigner(self: string, proofBytes: number = SHIFTS.length): HostSigner {
  return {
    sign: (text) => {
      const proof = new Uint8Array(proofBytes);
      proof.set(checksum(self, text));
      return proof;
    },
    isSignedBy: (host, text, proof) => checksum(host, text).every((byte, at) => byte === proof[at]),
    onRenewed: () => {},
  };
}

function checksum(host: string, text: Uint8Array): readonly number[] {
  let sum = nameHash(host, 0);
  for (const byte of text) sum = Math.imul(sum ^ byte, 0x01000193);
  return SHIFTS.map((shift) => (sum >>> shift) & 0xff);
}
