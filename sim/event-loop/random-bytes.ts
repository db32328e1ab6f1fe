/**
 * The seeded versions of `randomBytes` and its relatives. Each first calls the real function, which
 * validates the arguments, and then replaces the result.
 */
import crypto from 'node:crypto';
import { emptyKnownPools, isKnownPool, POOL_BYTES_MIN } from '../tripwires/random-pools.ts';
import { type AnyFunction, withoutTripwires } from '../tripwires.ts';
import { Xoshiro } from '../world/random.ts';
import type { SimProcess } from './process.ts';
import { IMMEDIATE, type SimTimers } from './timers.ts';

type Bytes = ArrayBufferLike | ArrayBufferView;

/** Saved, because a test may mock them. */
const { randomBytes, randomFill, randomFillSync, randomInt, webcrypto } = crypto;
const { getRandomValues } = webcrypto;

const KEY_STEPS = 2 ** 52;
const PREDICTABLE =
  'follow the seed of a simulation. Whatever keeps them after the run, such as a cached key, is predictable, so use this process for no real secrets. A module that keeps a pool of bytes or its last id, as v7() of uuid does, also makes a seed unrepeatable';
const MAYBE_A_POOL =
  'may fill a pool. If that outlives the run, a seed no longer repeats, and later users of the pool get predictable bytes. Create the pool inside the agent, or give the agent a fake from setUp';

/** Each warning is printed once in a process. */
const warned = new Set<string>();

export class SeededBytes {
  readonly #current: () => SimProcess;
  readonly #timers: SimTimers;
  readonly #caller: () => string;
  readonly #warnings: [message: string, code: string][] = [];

  constructor(current: () => SimProcess, timers: SimTimers, caller: () => string) {
    this.#current = current;
    this.#timers = timers;
    this.#caller = caller;
    emptyKnownPools();
  }

  substitutes(): Readonly<Record<string, AnyFunction>> {
    const bytes = (size: unknown, callback?: unknown): unknown => {
      const buffer = real(randomBytes, size, keepIfInvalidCallback(callback)) as Buffer;
      return this.#answer(this.#overwrite(buffer), callback);
    };
    return {
      'node:crypto.randomBytes': bytes,
      'node:crypto.pseudoRandomBytes': bytes,
      'node:crypto.prng': bytes,
      'node:crypto.rng': bytes,
      'node:crypto.randomFillSync': (buffer: Bytes, offset?: number, size?: number) =>
        this.#fill(buffer, offset, size),
      'node:crypto.randomFill': (buffer: Bytes, ...rest: unknown[]) => {
        const at = rest.slice(0, 3).findIndex((each) => typeof each === 'function');
        if (at < 0) return real(randomFill, buffer, ...rest);
        return this.#answer(this.#fill(buffer, ...(rest.slice(0, at) as number[])), rest[at]);
      },
      'node:crypto.randomInt': (...args: unknown[]) => {
        const hasMin = args[1] !== undefined && typeof args[1] !== 'function';
        const [min, max, callback] = (hasMin ? args : [0, ...args]) as [number, number, unknown];
        real(randomInt, ...(hasMin ? [min, max, keepIfInvalidCallback(callback)] : [max]));
        return this.#answer(min + this.#draw(max - min), callback);
      },
      'crypto.getRandomValues': (...args: unknown[]) =>
        this.#overwrite(real(getRandomValues.bind(webcrypto), ...args) as ArrayBufferView),
    };
  }

  /** Call it after the run, when a warning reaches the real process. */
  end(): void {
    emptyKnownPools();
    for (const [message, code] of this.#warnings) process.emitWarning(message, { code });
  }

  /** `offset` and `size` count elements. */
  #fill(buffer: Bytes, offset?: number, size?: number): Bytes {
    real(randomFillSync, buffer, offset, size);
    const unit = (buffer as Partial<Uint8Array>).BYTES_PER_ELEMENT ?? 1;
    const start = Math.trunc((offset ?? 0) * unit);
    const end = size === undefined ? undefined : start + Math.trunc(size * unit);
    return this.#overwrite(buffer, start, end);
  }

  #overwrite<T extends Bytes>(buffer: T, start: number = 0, end?: number): T {
    const whole = ArrayBuffer.isView(buffer)
      ? new Uint8Array(buffer.buffer, buffer.byteOffset, buffer.byteLength)
      : new Uint8Array(buffer);
    const bytes = whole.subarray(start, end);
    // A run records its draws, so there are two for a buffer and not one for each byte.
    const source = new Xoshiro(`${this.#draw(KEY_STEPS)} ${this.#draw(KEY_STEPS)}`);
    for (let at = 0; at < bytes.length; at += 1) bytes[at] = source.next() >>> 24;
    if (bytes.length >= POOL_BYTES_MIN && !isKnownPool(buffer)) {
      const caller = this.#caller();
      if (isFirst(caller)) {
        const what = `The ${bytes.length} seeded random bytes drawn at ${caller}`;
        this.#warnings.push([`${what} ${MAYBE_A_POOL}.`, 'DWCP_RANDOM_POOL']);
      }
    }
    return buffer;
  }

  /** Nothing can tell where a value goes, so the first one is reason enough to warn. */
  #draw(bound: number): number {
    if (isFirst(PREDICTABLE)) {
      const what = `The random values of node:crypto, first drawn at ${this.#caller()},`;
      this.#warnings.push([`${what} ${PREDICTABLE}.`, 'DWCP_SEEDED_RANDOM']);
    }
    return this.#current().random.below(bound);
  }

  #answer(value: unknown, callback: unknown): unknown {
    if (callback === undefined) return value;
    this.#timers.set(IMMEDIATE, callback as () => void, [null, value]);
    return undefined;
  }
}

function real(original: AnyFunction, ...args: unknown[]): unknown {
  return withoutTripwires(() => Reflect.apply(original, undefined, args));
}

/** The real function must see an invalid callback, to throw, but no valid one. */
function keepIfInvalidCallback(callback: unknown): unknown {
  return typeof callback === 'function' ? undefined : callback;
}

function isFirst(key: string): boolean {
  return !warned.has(key) && Boolean(warned.add(key));
}
