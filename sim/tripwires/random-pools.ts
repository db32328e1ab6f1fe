/**
 * Guards the functions that fill a buffer with random bytes, and finds the pools that nanoid and
 * uuid fill with them. A pool would carry real bytes into a run, and seeded bytes out of it.
 */
import crypto from 'node:crypto';
import { isCalledBy } from './callers.ts';
import { RANDOMNESS_ADVICE } from './check.ts';
import { type Applies, guard } from './guard.ts';

/** The smallest pool of nanoid. Keys, nonces and ids are shorter. */
export const POOL_BYTES_MIN = 128;
/** These files compare their position with the pool's `length` before each use. */
const KNOWN_LIBRARY = /\/node_modules\/(?:nanoid\/index\.c?js|uuid\/[\w/-]+\/rng\.js)\b/;

/** These mask WebSocket frames, which no program can see. Their pools cannot be emptied, so they stay real. */
const MASKING_LIBRARY = /\/node_modules\/(?:ws|undici)\/lib\/|node:internal\/deps\/undici\//;

const filledPools = new Set<object>();
const emptiedPools = new WeakSet<object>();

export function guardRandomBytes(): void {
  const recordPool: Applies = ([buffer]) => {
    if (!(buffer instanceof Uint8Array) || buffer.byteLength < POOL_BYTES_MIN) return true;
    if (isCalledBy(MASKING_LIBRARY)) return false;
    if (emptiedPools.delete(buffer)) Reflect.deleteProperty(buffer, 'length');
    if (!filledPools.has(buffer) && isCalledBy(KNOWN_LIBRARY)) filledPools.add(buffer);
    return true;
  };
  guard(crypto, 'node:crypto', ['randomFillSync'], RANDOMNESS_ADVICE, recordPool);
  guard(
    Object.getPrototypeOf(crypto.webcrypto),
    'crypto',
    ['getRandomValues'],
    RANDOMNESS_ADVICE,
    recordPool,
  );
  // Old names of `randomBytes`, which a walk over the module's keys does not find.
  guard(crypto, 'node:crypto', ['pseudoRandomBytes', 'prng', 'rng'], RANDOMNESS_ADVICE);
}

export function isKnownPool(buffer: object): boolean {
  return filledPools.has(buffer);
}

/** A library's position in its pool is private, but a pool of no length counts as used up. */
export function emptyKnownPools(): void {
  for (const pool of filledPools) {
    Object.defineProperty(pool, 'length', { configurable: true, value: 0 });
    emptiedPools.add(pool);
  }
  filledPools.clear();
}
