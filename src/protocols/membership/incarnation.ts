/**
 * Hosts sign their SWIM incarnation numbers. No other host can then declare a dead host alive, or
 * declare a live host dead with an incarnation too high to refute.
 */
import type { Notary } from '../../ports/group/notary.ts';
import type { Statement } from './types.ts';

/** Each refutation raises the incarnation by one. A restart jumps to the next multiple of this. */
export const INCARNATIONS_PER_BOOT: number = 2 ** 20;

const encoder = new TextEncoder();

export function incarnationText(member: string, incarnation: number): Uint8Array {
  return encoder.encode(`dwcp-incarnation-1\n${member}\n${incarnation}`);
}

export function isProven(notary: Notary, { member, incarnation, proof }: Statement): boolean {
  return proof !== null && notary.isSignedBy(member, incarnationText(member, incarnation), proof);
}
