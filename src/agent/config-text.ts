/** Decodes a configuration file that an editor saved as UTF-8 or UTF-16. */

import { type Document, isScalar, parseDocument, visit, YAMLMap } from 'yaml';
import { DwcpError } from '../util/errors.ts';
import { isJsonObject } from '../util/input/json.ts';

/** Throws `ERR_DWCP_CONFIG`, naming the line, for bytes that are neither UTF-8 nor UTF-16. */
export function decodeConfigText(bytes: Uint8Array, source: string): string {
  const encoding = encodingOf(bytes);
  try {
    // The decoder strips a byte-order mark.
    return new TextDecoder(encoding, { fatal: true }).decode(bytes);
  } catch (cause) {
    throw new DwcpError('ERR_DWCP_CONFIG', `${source}: ${describeInvalidUtf8(bytes)}`, {
      hint: 'Save the file as UTF-8.',
      cause,
    });
  }
}

/**
 * UTF-16 is recognized by its byte-order mark, or by the zero byte in each of the first two ASCII
 * characters.
 */
function encodingOf([first, second, third, fourth]: Uint8Array): string {
  if (first === 0xff && second === 0xfe) return 'utf-16le';
  if (first === 0xfe && second === 0xff) return 'utf-16be';
  if (second === 0 && fourth === 0 && first !== 0) return 'utf-16le';
  if (first === 0 && third === 0 && second !== 0) return 'utf-16be';
  return 'utf-8';
}

function describeInvalidUtf8(bytes: Uint8Array): string {
  const validPrefix = new TextDecoder('utf-8').decode(bytes).split('\uFFFD', 1)[0] ?? '';
  return `line ${validPrefix.split('\n').length} has a character that is not UTF-8`;
}

/** Drops null values. YAML yields null for a bare key, such as a section whose keys are all commented out. */
export function withoutNullValues(document: Record<string, unknown>): Record<string, unknown> {
  const entries = Object.entries(document).filter(([, value]) => value !== null);
  return Object.fromEntries(
    entries.map(([key, value]) => [key, isJsonObject(value) ? withoutNullValues(value) : value]),
  );
}

/** `dwcp init` writes these sections, and scripts that are older than that append their own. */
const REPEATABLE_SECTIONS = ['log', 'libvirt', 'qemu'];

/** Parses YAML, in which a later section of a repeatable name overrides single keys of the first. */
export function parseConfigYaml(text: string): unknown {
  const document = parseDocument(text.replace(/\r\n?/g, '\n'), {
    uniqueKeys: (one, other) =>
      isScalar(one) &&
      isScalar(other) &&
      one.source === other.source &&
      !REPEATABLE_SECTIONS.includes(`${one}`),
  });
  if (document.errors.length > 0) throw noBreakSpaceError(text) ?? document.errors[0];
  refuseRecursiveAlias(document);
  if (document.contents instanceof YAMLMap) mergeRepeatedSections(document.contents);
  return document.toJS();
}

/** Text that was copied from a web page has these, and the parser then blames something else. */
function noBreakSpaceError(text: string): Error | null {
  const index = text.split('\n').findIndex((line) => /^[^#'"]*\u00a0/.test(line));
  return index < 0 ? null : new Error(`line ${index + 1} has a no-break space instead of a space`);
}

function refuseRecursiveAlias(document: Document): void {
  visit(document, {
    Alias(_key, alias, ancestors) {
      const target = alias.resolve(document);
      if (ancestors.some((each) => each === target))
        throw new Error(`the alias *${alias.source} is inside the value that it stands for`);
    },
  });
}

function mergeRepeatedSections(map: YAMLMap): void {
  for (const pair of map.items.splice(0)) {
    const earlierEntry = map.get(pair.key);
    if (earlierEntry instanceof YAMLMap && pair.value instanceof YAMLMap) {
      earlierEntry.items.push(...pair.value.items);
      mergeRepeatedSections(earlierEntry);
    } else map.add(pair, true);
  }
}
