/**
 * Formats values as short text. Messages can hold whole pages and cyclic references, so depth and
 * length are limited.
 */

const DEPTH_MAX = 6;
const BYTES_SHOWN = 8;
const CHARACTERS_MAX = 400;

export function formatPreview(value: unknown): string {
  let text = '';
  const write = (item: unknown, depth: number): void => {
    const leaf = leafOf(item);
    if (leaf !== null || depth === DEPTH_MAX) {
      text += leaf ?? '…';
      return;
    }
    const isList = Array.isArray(item) || item instanceof Set;
    let separator = '';
    text += isList ? '[' : '{';
    for (const [key, part] of entriesOf(item as object)) {
      if (text.length > CHARACTERS_MAX) break;
      if (part === undefined || typeof part === 'function') continue;
      text += isList ? separator : `${separator}${String(key)}: `;
      write(part, depth + 1);
      separator = ', ';
    }
    text += isList ? ']' : '}';
  };
  write(value, 0);
  return text.length > CHARACTERS_MAX ? `${text.slice(0, CHARACTERS_MAX)}…` : text;
}

/** Formats a scalar, an error or a byte array. Returns null for any other object. */
function leafOf(value: unknown): string | null {
  if (typeof value !== 'object' || value === null || value instanceof Error) return String(value);
  if (!ArrayBuffer.isView(value)) return null;
  const head = Buffer.from(value.buffer, value.byteOffset, Math.min(BYTES_SHOWN, value.byteLength));
  return `<${value.byteLength} bytes ${head.toString('hex')}>`;
}

function entriesOf(value: object): Iterable<readonly [unknown, unknown]> {
  const isCollection = Array.isArray(value) || value instanceof Map || value instanceof Set;
  return isCollection ? value.entries() : Object.entries(value);
}
