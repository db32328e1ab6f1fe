import { randomBytes } from 'node:crypto';
import type { Random, RandomStream } from '../ports/random.ts';
import { assert } from '../util/assert.ts';

/**
 * Randomness from the kernel. All labels share one stream, since its draws are independent anyway.
 */
export function systemRandom(): Random {
  const stream: RandomStream = { below };
  return { stream: () => stream, bytes: (count) => new Uint8Array(randomBytes(count)) };
}

/** Rejection sampling on 53 random bits, so that every value is equally likely. */
function below(bound: number): number {
  assert(Number.isSafeInteger(bound) && bound > 0, `a bound above 0, got ${bound}`);
  const limit = 2 ** 53 - (2 ** 53 % bound);
  for (;;) {
    const bytes = randomBytes(7);
    const random53Bits = (bytes.readUIntBE(0, 6) * 2 ** 5 + (bytes.readUInt8(6) >> 3)) % 2 ** 53;
    if (random53Bits < limit) return random53Bits % bound;
  }
}
