/**
 * The nonce that an agent logs at each start. It names the agent's data directory, and its marks say
 * which data formats the agent supports.
 */

/**
 * A replica that does not know a mark stores it all the same. Stored logs have the marks of formats
 * 2 and 3 at the beginning and the others at the end, so each later mark precedes the one before it.
 */
export const NONCE_MARKS = {
  format2: 'v2',
  format3: 'v2v3',
  format4: '.v4',
  format5: '.v5',
  format6: '.v6',
  format7: '.v7',
} as const;

const { format3, format4, format5, format6, format7 } = NONCE_MARKS;

export const DIRECTORY_ID_BYTES = 8;
export const NONCE_BYTES = 8;

/** `directoryId` is random, and the same for all starts on one data directory. */
export function buildStartNonce(directoryId: string, random: string): string {
  return `${format3}${directoryId}.${random}${format7}${format6}${format5}${format4}`;
}

/** Null for a nonce from before data format 3. */
export function directoryIdOf(nonce: string): string | null {
  const end = nonce.indexOf('.');
  return nonce.startsWith(format3) && end > 0 ? nonce.slice(format3.length, end) : null;
}

/** The cluster id that an agent proposes: the 128 random bits of its nonce. */
export function clusterIdFromNonce(nonce: string): string {
  const [directoryId, random] = nonce.slice(format3.length).split('.');
  return `${directoryId}${random}`;
}
