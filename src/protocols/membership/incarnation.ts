/**
 * The proof of an incarnation: a host signs each one that it takes. So no other host can call a dead host alive, or
 * bury a living host under an incarnation too high to be contradicted.
 */
import type { Notary } from '../../ports/group/notary.ts';
import type { Statement } from './types.ts';

/** A host raises its incarnation by one with each objection, and starts above all that it had before. */
export const INCARNATIONS_PER_LIFE: number = 2 ** 20;

const encoder = new TextEncoder();

export function incarnationText(member: string, incarnation: number): Uint8Array {
  return encoder.encode(`dwcp-incarnation-1\n${member}\n${incarnation}`);
}

export function isProven(notary: Notary, { member, incarnation, proof }: Statement): boolean {
  return proof !== null && notary.isSignedBy(member, incarnationText(member, incarnation), proof);
}
