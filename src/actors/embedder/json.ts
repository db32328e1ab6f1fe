/** Turns the embedder's values into bounded JSON text, and refuses those that JSON would change. */
import { utf8Length } from '../../util/utf8.ts';

const NESTING_DEPTH_MAX = 100;
const TOO_LARGE = Symbol('too large');

/** Null if the text exceeds `bytesMax`. Throws a `TypeError` that calls the value `name`. */
export function toBoundedJson(value: unknown, name: string, bytesMax: number): string | null {
  try {
    checkJson(value, name, [], { valuesLeft: bytesMax });
  } catch (thrown) {
    if (thrown === TOO_LARGE) return null;
    throw thrown;
  }
  const text = JSON.stringify(value);
  return utf8Length(text) > bytesMax ? null : text;
}

/** The budget ends the walk early for a huge value, or one that repeats its parts many times. */
function checkJson(
  value: unknown,
  path: string,
  parents: readonly unknown[],
  budget: { valuesLeft: number },
): void {
  budget.valuesLeft -= 1;
  if (budget.valuesLeft < 0) throw TOO_LARGE;
  const kind = describeNonJsonValue(value);
  if (kind !== null) throw new TypeError(`${path} is ${kind}, which JSON cannot hold`);
  if (typeof value !== 'object' || value === null) return;
  if (parents.includes(value)) throw new TypeError(`${path} is a circular reference`);
  if (parents.length === NESTING_DEPTH_MAX)
    throw new TypeError(`it has more than ${NESTING_DEPTH_MAX} levels`);
  const ancestors = [...parents, value];
  for (const [key, item] of Array.isArray(value) ? value.entries() : Object.entries(value)) {
    checkJson(
      item,
      typeof key === 'number' ? `${path}[${key}]` : `${path}.${key}`,
      ancestors,
      budget,
    );
  }
}

/** Names a value that JSON would drop or change. Null for any other. */
function describeNonJsonValue(value: unknown): string | null {
  if (typeof value === 'string' || typeof value === 'boolean' || value === null) return null;
  if (typeof value === 'number') return Number.isFinite(value) ? null : String(value);
  if (typeof value !== 'object') return value === undefined ? 'undefined' : `a ${typeof value}`;
  if (Array.isArray(value)) {
    return Object.keys(value).length > value.length ? 'an array with named properties' : null;
  }
  // A plain object of another realm, such as a test runner's sandbox, has another prototype.
  const prototype: object | null = Object.getPrototypeOf(value);
  const isPlain = prototype === null || Object.getPrototypeOf(prototype) === null;
  if (!isPlain) return `an instance of ${value.constructor?.name}`;
  const hasSymbols = Object.getOwnPropertySymbols({ ...value }).length > 0;
  return hasSymbols ? 'an object with symbol keys' : null;
}
