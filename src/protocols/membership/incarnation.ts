/**
 * Hosts sign their SWIM incarnation numbers. No other host can then declare a dead host alive, or
 * declare a live host dead with an incarnation too high to refute.
 */
import type { HostSigner } from '../../ports/group/host-signer.ts';
import type { MemberUpdate } from './types.ts';

/** Each refutation raises the incarnation by one. A restart jumps to the next multiple of this. */
export const INCARNATIONS_PER_BOOT: number = 2 ** 20;

const encoder = new TextEncoder();

export function incarnationSigningInput(member: string, incarnation: number): Uint8Array {
  return encoder.encode(`dwcp-incarnation-1\n${member}\n${incarnation}`);
}

export function hasValidIncarnationProof(
  hostSigner: HostSigner,
  { member, incarnation, proof }: MemberUpdate,
): boolean {
  return (
    proof !== null &&
    hostSigner.isSignedBy(member, incarnationSigningInput(member, incarnation), proof)
  );
}
