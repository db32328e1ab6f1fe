/** Converts between the embedder's values and the JSON text that the log stores. */
import { COLLECTION_LIMITS } from '../../../ports/ownership/collections.ts';
import { DwcpError } from '../../../util/errors.ts';
import { formatBytes } from '../../../util/units.ts';
import { describeThrown } from '../actors/codec.ts';
import { toBoundedJson } from '../json.ts';

type Parse<T> = (value: unknown) => T;

/** Throws unless the value survives JSON unchanged, and a reader's `parse` will accept it. */
export function encodeValue<T>(what: string, value: T, parse: Parse<T>): string {
  try {
    const text = toBoundedJson(value, 'value', COLLECTION_LIMITS.textBytes);
    if (text !== null) {
      parseText(text, parse);
      return text;
    }
  } catch (cause) {
    throw new DwcpError('ERR_DWCP_USAGE', `cannot ${what}: ${describeThrown(cause)}`, {
      cause,
      hint: 'Pass a value that "parse" accepts, made of plain objects, arrays, strings, finite numbers, booleans and null.',
    });
  }
  const why = `its JSON is larger than ${formatBytes(COLLECTION_LIMITS.textBytes)}`;
  const hint = 'Split it into several documents, or send it with node.streams.';
  throw new DwcpError('ERR_DWCP_LIMIT', `cannot ${what}: ${why}`, { hint, isRetryable: false });
}

/** Returns a new value on every call, so that callers share nothing. */
export function decodeValue<T>(what: string, text: string, parse: Parse<T>): T {
  try {
    return parseText(text, parse);
  } catch (cause) {
    throw new DwcpError('ERR_DWCP_PROTOCOL', `"parse" refuses ${what}: ${describeThrown(cause)}`, {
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
