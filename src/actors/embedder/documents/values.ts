/** Converts between the embedder's values and the JSON text that the log stores. */
import { utf8Length } from '../../../protocols/ownership/bytes.ts';
import { COLLECTION_LIMITS } from '../../../protocols/ownership/collections/types.ts';
import { DwcpError } from '../../../util/errors.ts';
import { formatBytes } from '../../../util/units.ts';
import { textOf } from '../actors/codec.ts';

const DEPTH_MAX = 100;
const TOO_LARGE = Symbol('too large');

type Parse<T> = (value: unknown) => T;

/** Throws unless the value survives JSON unchanged, and a reader's `parse` will accept it. */
export function encodeValue<T>(what: string, value: T, parse: Parse<T>): string {
  try {
    checkJson(value, 'value', [], { valuesLeft: COLLECTION_LIMITS.textBytes });
    const text = JSON.stringify(value);
    if (utf8Length(text) > COLLECTION_LIMITS.textBytes) throw TOO_LARGE;
    parseText(text, parse);
    return text;
  } catch (cause) {
    if (cause === TOO_LARGE) {
      const why = `its JSON is larger than ${formatBytes(COLLECTION_LIMITS.textBytes)}`;
      const hint = 'Split it into several documents, or send it with node.streams.';
      throw new DwcpError('ERR_DWCP_LIMIT', `cannot ${what}: ${why}`, { hint });
    }
    throw new DwcpError('ERR_DWCP_USAGE', `cannot ${what}: ${textOf(cause)}`, {
      cause,
      hint: 'Pass a value that "parse" accepts, made of plain objects, arrays, strings, finite numbers, booleans and null.',
    });
  }
}

/** Returns a new value on every call, so that callers share nothing. */
export function decodeValue<T>(what: string, text: string, parse: Parse<T>): T {
  try {
    return parseText(text, parse);
  } catch (cause) {
    throw new DwcpError('ERR_DWCP_PROTOCOL', `"parse" refuses ${what}: ${textOf(cause)}`, {
      cause,
      hint: 'Overwrite or delete the document, or make "parse" accept it. Another version of the calling program may have written it.',
    });
  }
}

function parseText<T>(text: string, parse: Parse<T>): T {
  const value = parse(JSON.parse(text));
  if (value === undefined) throw new TypeError('"parse" must return the value');
  if (!(value instanceof Promise)) return value;
  value.catch(() => {});
  throw new TypeError('"parse" must not be asynchronous');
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
  const kind = foreignKindOf(value);
  if (kind !== null) throw new TypeError(`${path} is ${kind}, which JSON cannot hold`);
  if (typeof value !== 'object' || value === null) return;
  if (parents.includes(value)) throw new TypeError(`${path} is a circular reference`);
  if (parents.length === DEPTH_MAX) throw new TypeError(`it has more than ${DEPTH_MAX} levels`);
  const inner = [...parents, value];
  for (const [key, item] of Array.isArray(value) ? value.entries() : Object.entries(value)) {
    checkJson(item, typeof key === 'number' ? `${path}[${key}]` : `${path}.${key}`, inner, budget);
  }
}

/** Names a value that JSON would drop or change. Null for any other. */
function foreignKindOf(value: unknown): string | null {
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
