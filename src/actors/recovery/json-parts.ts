/**
 * Reads and writes a large JSON text in parts. Only the outer levels are handled here. Each value
 * below them, such as one VM of a backup, goes through `JSON` in one step.
 */
import { readJson } from '../../util/input/json.ts';
import type { Work } from '../../util/slices.ts';

/** The parts of `JSON.stringify(value, null, indent)`, where `value` is plain data. */
export function* jsonParts(
  value: unknown,
  levels: number,
  indent: string,
  newline: string = indent && '\n',
): Generator<string, void> {
  const isList = Array.isArray(value);
  const entries = levels > 0 && isContainer(value) ? Object.entries(value) : [];
  const present = entries.filter(([, each]) => each !== undefined);
  if (present.length === 0) {
    const text = JSON.stringify(value, null, indent);
    return yield indent === '' ? text : text.replaceAll('\n', newline);
  }
  let before = isList ? '[' : '{';
  for (const [key, each] of present) {
    const label = isList ? '' : `${JSON.stringify(key)}:${indent && ' '}`;
    yield `${before}${newline}${indent}${label}`;
    yield* jsonParts(each, levels - 1, indent, newline + indent);
    before = ',';
  }
  yield `${newline}${isList ? ']' : '}'}`;
}

/**
 * Parses the concatenated parts, and returns null unless they are JSON. Each object or array
 * below `levels` is parsed by itself, and has `[INDEX]` in its place in the remaining outline.
 */
export function* parseParts(parts: Iterable<string>, levels: number): Work<unknown> {
  const inner: unknown[] = [];
  const marks = /["\\[\]{}]/g;
  let [outline, text, depth, isInString, skip] = ['', '', 0, false, 0];
  for (const part of parts) {
    let from = 0;
    let next = skip;
    for (marks.lastIndex = next; marks.test(part); marks.lastIndex = next) {
      next = marks.lastIndex;
      const mark = part[next - 1];
      if (mark === '"') isInString = !isInString;
      else if (mark === '\\') next += 1;
      else if (isInString) continue;
      else if (mark === '{' || mark === '[') {
        if (++depth !== levels + 1) continue;
        outline += text + part.slice(from, next - 1);
        [text, from] = ['', next - 1];
      } else if (--depth === levels) {
        inner.push(readJson(text + part.slice(from, next)));
        if (inner.at(-1) === null) return null;
        outline += `[${inner.length - 1}]`;
        [text, from] = ['', next];
        yield;
      }
    }
    // The character after a backslash may be in the next part.
    skip = Math.max(0, next - part.length);
    text += part.slice(from);
    yield;
  }
  return depth === 0 ? fillInOutline(readJson(outline + text), levels, inner) : null;
}

function fillInOutline(value: unknown, levels: number, inner: readonly unknown[]): unknown {
  if (!isContainer(value)) return value;
  if (levels === 0) return inner[(value as [number])[0]];
  if (Array.isArray(value)) return value.map((each) => fillInOutline(each, levels - 1, inner));
  const entries = Object.entries(value);
  return Object.fromEntries(
    entries.map(([key, each]) => [key, fillInOutline(each, levels - 1, inner)]),
  );
}

function isContainer(value: unknown): value is object {
  return typeof value === 'object' && value !== null;
}
