/**
 * The nonce that an agent logs at each start. It names the agent's data directory, and its marks say
 * which data formats the agent supports.
 */

import { NONCE_MARKS } from '../compat/announcements.ts';

const { format3, format4, format5 } = NONCE_MARKS;

export const DIRECTORY_ID_BYTES = 8;
export const NONCE_BYTES = 8;
/** The mark of format 5 takes the place of the other random digits. */
const NONCE_RANDOM_DIGITS = 2 * NONCE_BYTES - format5.length;

/** `directoryId` is random, and the same for all starts on one data directory. */
export function buildStartNonce(directoryId: string, random: string): string {
  return `${format3}${directoryId}.${random.slice(0, NONCE_RANDOM_DIGITS)}${format5}${format4}`;
}

/** Null for a nonce from before data format 3. */
export function directoryIdOf(nonce: string): string | null {
  const end = nonce.indexOf('.');
  return nonce.startsWith(format3) && end > 0 ? nonce.slice(format3.length, end) : null;
}

/** The cluster id that an agent proposes: the random digits of its nonce, filled up to 128 bits. */
export function clusterIdFromNonce(nonce: string): string {
  const rest = nonce.slice(format3.length).replace(format4, '');
  return rest.replace(format5, '000').replace('.', '');
}
