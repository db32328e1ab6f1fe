/**
 * Defines and validates deltas: the changes that CRDT replicas exchange, as plain JSON. A replica's
 * whole state can be sent as a delta too.
 */
import { DwcpError } from '../../util/errors.ts';
import { CausalContext, type Dot, type DotRange } from './causal-context.ts';
import type { Position } from './position.ts';

/** The values that a replica can hold. */
export type Json =
  | null
  | boolean
  | number
  | string
  | readonly Json[]
  | { readonly [key: string]: Json };

export type EntryContent =
  /** `value` is the sum of all increments by the writing replica. */
  | { readonly kind: 'counter'; readonly value: number }
  | { readonly kind: 'set'; readonly value: Json }
  | { readonly kind: 'register'; readonly value: Json; readonly atMs: number }
  | { readonly kind: 'list'; readonly value: Json; readonly position: Position };

/**
 * A write that has not been removed or overwritten. `path` holds the keys of its enclosing maps.
 */
export type Entry = EntryContent & { readonly dot: Dot; readonly path: readonly string[] };

/**
 * A change to merge into a CRDT replica. `seen` lists the ids of all writes that it covers. An id
 * in `seen` with no matching entry means that the write was removed or overwritten.
 */
export interface Delta {
  readonly entries: readonly Entry[];
  readonly seen: readonly DotRange[];
}

const JSON_DEPTH_MAX = 64;

/**
 * Returns a frozen copy with sorted keys, so that equal values serialize identically and callers
 * cannot mutate a replica's state.
 */
export function canonicalCopy<T>(value: T, depthLeft: number = JSON_DEPTH_MAX): T {
  if (value === null || typeof value === 'string' || typeof value === 'boolean') return value;
  // Adding zero turns -0, which JSON does not have, into 0.
  if (typeof value === 'number' && Number.isFinite(value)) return (value + 0) as T;
  const copyChild = (each: unknown): unknown => canonicalCopy(each, depthLeft - 1);
  if (depthLeft > 0 && Array.isArray(value))
    return Object.freeze(Array.from(value, copyChild)) as T;
  if (depthLeft > 0 && Object.prototype.toString.call(value) === '[object Object]') {
    const fields = Object.entries(value as object).sort(([a], [b]) => (a < b ? -1 : 1));
    return Object.freeze(
      Object.fromEntries(fields.map(([key, each]) => [key, copyChild(each)])),
    ) as T;
  }
  const message =
    depthLeft > 0
      ? `the calling program passed data that cannot be shared between hosts: ${String(value)} is not a JSON value`
      : 'the calling program passed data that cannot be shared between hosts: a value is nested too deeply';
  throw new DwcpError('ERR_DWCP_USAGE', message, {
    hint: 'Use null, booleans, finite numbers, strings, arrays and plain objects.',
  });
}

/** Throws `ERR_DWCP_PROTOCOL` for anything but a delta. */
export function validateDelta(input: unknown): Delta {
  let cause: unknown;
  try {
    const delta = canonicalCopy(input as Delta);
    const seenContext = delta.seen.every(isDotRange) ? new CausalContext(delta.seen) : null;
    if (seenContext && delta.entries.every((entry) => isEntry(entry) && seenContext.has(entry.dot)))
      return delta;
  } catch (error) {
    cause = error;
  }
  const hint =
    'The program must pass what state() or a method that changes the data returned, either unchanged or through JSON.';
  throw new DwcpError(
    'ERR_DWCP_PROTOCOL',
    'cannot merge an update into data shared between hosts: what the calling program or a peer supplied is not a valid CRDT delta',
    { hint, cause },
  );
}

function isDot([replica, count]: Dot): boolean {
  return typeof replica === 'string' && Number.isSafeInteger(count) && count > 0;
}

function isDotRange([replica, first, last]: DotRange): boolean {
  return isDot([replica, first]) && isDot([replica, last]) && first <= last;
}

function isEntry(entry: Entry): boolean {
  const { dot, path, value } = entry;
  const isPath = path.length > 0 && path.every((key) => typeof key === 'string');
  if (!isDot(dot) || dot.length !== 2 || !isPath || value === undefined) return false;
  if (entry.kind === 'counter') return Number.isSafeInteger(value);
  if (entry.kind === 'register') return typeof entry.atMs === 'number';
  if (entry.kind !== 'list') return entry.kind === 'set';
  return (
    entry.position.length > 0 &&
    entry.position.every(([digit, by]) => Number.isSafeInteger(digit) && isDot(by))
  );
}
