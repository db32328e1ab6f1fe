/**
 * Reads and writes a large JSON text in parts. Only the outer levels are handled here. Each value
 * below them, such as one VM of a backup, goes through `JSON` in one step.
 */
import { readJson } from '../../util/input/json.ts';
import type { InterruptibleWork } from '../../util/slices.ts';

/** `JSON.parse` cannot be interrupted. No backup has an outline or a single value near this size. */
const CHARS_PER_STEP_MAX = 4 * 2 ** 20;

/** The parts of `JSON.stringify(value, null, indent)`, where `value` is plain data. */
export function* stringifyInParts(
  value: unknown,
  splitDepth: number,
  indent: string,
  newline: string = indent && '\n',
): Generator<string, void> {
  const isList = Array.isArray(value);
  const entries = splitDepth > 0 && isContainer(value) ? Object.entries(value) : [];
  const definedEntries = entries.filter(([, each]) => each !== undefined);
  if (definedEntries.length === 0) {
    const text = JSON.stringify(value, null, indent);
    return yield indent === '' ? text : text.replaceAll('\n', newline);
  }
  let separator = isList ? '[' : '{';
  for (const [key, each] of definedEntries) {
    const label = isList ? '' : `${JSON.stringify(key)}:${indent && ' '}`;
    yield `${separator}${newline}${indent}${label}`;
    yield* stringifyInParts(each, splitDepth - 1, indent, newline + indent);
    separator = ',';
  }
  yield `${newline}${isList ? ']' : '}'}`;
}

/**
 * Parses the concatenated parts, and returns null unless they are JSON. Each object or array below
 * `splitDepth` is parsed by itself, and has `[INDEX]` in its place in the remaining outline. It also
 * returns null if one of these, or the outline, is too large to parse without a stall.
 */
export function* parseJsonParts(
  parts: Iterable<string>,
  splitDepth: number,
): InterruptibleWork<unknown> {
  const innerValues: unknown[] = [];
  const structuralChars = /["\\[\]{}]/g;
  let [outline, text, depth, isInString, skipChars] = ['', '', 0, false, 0];
  for (const part of parts) {
    let from = 0;
    let next = skipChars;
    for (
      structuralChars.lastIndex = next;
      structuralChars.test(part);
      structuralChars.lastIndex = next
    ) {
      next = structuralChars.lastIndex;
      const structuralChar = part[next - 1];
      if (structuralChar === '"') isInString = !isInString;
      else if (structuralChar === '\\') next += 1;
      else if (isInString) continue;
      else if (structuralChar === '{' || structuralChar === '[') {
        if (++depth !== splitDepth + 1) continue;
        outline += text + part.slice(from, next - 1);
        [text, from] = ['', next - 1];
      } else if (--depth === splitDepth) {
        innerValues.push(readJson(text + part.slice(from, next)));
        if (innerValues.at(-1) === null) return null;
        outline += `[${innerValues.length - 1}]`;
        [text, from] = ['', next];
        yield;
      }
    }
    // The character after a backslash may be in the next part.
    skipChars = Math.max(0, next - part.length);
    text += part.slice(from);
    if (Math.max(outline.length, text.length) > CHARS_PER_STEP_MAX) return null;
    yield;
  }
  return depth === 0 ? fillInOutline(readJson(outline + text), splitDepth, innerValues) : null;
}

function fillInOutline(
  value: unknown,
  splitDepth: number,
  innerValues: readonly unknown[],
): unknown {
  if (!isContainer(value)) return value;
  if (splitDepth === 0) return innerValues[(value as [number])[0]];
  if (Array.isArray(value))
    return value.map((each) => fillInOutline(each, splitDepth - 1, innerValues));
  const entries = Object.entries(value);
  return Object.fromEntries(
    entries.map(([key, each]) => [key, fillInOutline(each, splitDepth - 1, innerValues)]),
  );
}

function isContainer(value: unknown): value is object {
  return typeof value === 'object' && value !== null;
}
