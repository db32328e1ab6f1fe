/**
 * XML as an immutable tree of plain data. Hand libvirt `formatXml` of a checked tree, never the
 * text that it was parsed from: two parsers could read that text differently.
 */

import { XmlElement as ParsedElement, parseXml as parse, XmlText } from '@rgrove/parse-xml';
import type { XmlElement } from '../../ports/libvirt/xml.ts';
import { DwcpError } from '../../util/errors.ts';

export const XML_LENGTH_MAX: number = 2 ** 20;
const NESTING_DEPTH_MAX = 64;

/** Returns the root element. `documentName` names the document in the `DwcpError` for bad input. */
export function parseXml(text: string, documentName = 'the XML'): XmlElement {
  const refuse = (why: string): never => {
    throw new DwcpError('ERR_DWCP_PROTOCOL', `cannot read ${documentName}: ${why}`);
  };
  if (text.length > XML_LENGTH_MAX) refuse(`it has more than ${XML_LENGTH_MAX} characters`);
  const convertElement = (parsed: ParsedElement, depth: number): XmlElement => {
    if (depth > NESTING_DEPTH_MAX) refuse(`it is nested deeper than ${NESTING_DEPTH_MAX} levels`);
    const children: XmlElement[] = [];
    const texts = [''];
    for (const node of parsed.children) {
      if (node instanceof XmlText) texts[children.length] += node.text;
      if (node instanceof ParsedElement) texts[children.push(convertElement(node, depth + 1))] = '';
    }
    const isIndentation = children.length > 0 && texts.every((part) => /^[ \t\r\n]*$/.test(part));
    if (isIndentation) return element(parsed.name, { ...parsed.attributes }, children);
    const childrenWithTails = children.map((one, at) => ({ ...one, tail: texts[at + 1] ?? '' }));
    return {
      ...element(parsed.name, { ...parsed.attributes }, childrenWithTails),
      text: texts[0] ?? '',
    };
  };
  let document: ReturnType<typeof parse>;
  try {
    document = parse(text, { preserveDocumentType: true });
  } catch (error) {
    // Also the RangeError of a document that is nested too deeply for the parser's stack.
    return refuse((error as Error).message.split('\n', 1).join('').slice(0, 200));
  }
  if (document.children.some(({ type }) => type === 'doctype')) refuse('it has a DOCTYPE');
  return convertElement(document.root ?? refuse('it is empty'), 1);
}

/** Writes the tree as libvirt does: with single quotes, and indented by two spaces. */
export function formatXml(root: XmlElement): string {
  return `${formatElement(root, '\n')}\n`;
}

function formatElement({ name, attributes, children, text }: XmlElement, newline: string): string {
  const pairs = Object.entries(attributes).map(([key, value]) => ` ${key}='${escapeXml(value)}'`);
  const openTag = `<${name}${pairs.join('')}`;
  if (children.length === 0 && text === '') return `${openTag}/>`;
  const content = (part = ''): string => part.replace(/[&<>\r]/g, escapeCharacter);
  const hasText = text !== '' || children.some(({ tail }) => tail);
  const [childIndent, closingIndent] =
    hasText || newline === '' ? ['', ''] : [`${newline}  `, newline];
  const body = children.map(
    (one) => `${childIndent}${formatElement(one, childIndent)}${content(one.tail)}`,
  );
  return `${openTag}>${content(text)}${body.join('')}${closingIndent}</${name}>`;
}

export function escapeXml(value: string): string {
  return value.replace(/[&<>'"\t\n\r]/g, escapeCharacter);
}

const ENTITIES: Readonly<Record<string, string>> = {
  '&': '&amp;',
  '<': '&lt;',
  '>': '&gt;',
  "'": '&apos;',
  '"': '&quot;',
};
const escapeCharacter = (character: string): string =>
  ENTITIES[character] ?? `&#${character.charCodeAt(0)};`;

export function element(
  name: string,
  attributes: Readonly<Record<string, string>> = {},
  content: string | readonly XmlElement[] = [],
): XmlElement {
  return typeof content === 'string'
    ? { name, attributes, children: [], text: content }
    : { name, attributes, children: content, text: '' };
}

/** The elements at `path` below `root`, as in `devices/disk/source`. `*` matches any name. */
export function findAll(root: XmlElement, path: string): XmlElement[] {
  return path
    .split('/')
    .reduce(
      (parents, step) =>
        parents.flatMap(({ children }) => children.filter((one) => matchesPathStep(one, step))),
      [root],
    );
}

export function find(root: XmlElement, path: string): XmlElement | undefined {
  return findAll(root, path)[0];
}

export function textAt(root: XmlElement, path: string): string | undefined {
  return find(root, path)?.text;
}

/** An attribute of the first element at `path`, or of `root` itself if `path` is empty. */
export function attributeAt(root: XmlElement, path: string, name: string): string | undefined {
  return (path === '' ? root : find(root, path))?.attributes[name];
}

/** `root` and every element below it, in document order. */
export function descendants(root: XmlElement): XmlElement[] {
  return [root, ...root.children.flatMap(descendants)];
}

/** Replaces each element at `path` by the result of `change`. Null removes the element. */
export function updateElements(
  root: XmlElement,
  path: string,
  change: (element: XmlElement) => XmlElement | null,
): XmlElement {
  const [step = '', ...rest] = path.split('/');
  const children = root.children.flatMap((one) => {
    if (!matchesPathStep(one, step)) return [one];
    return (rest.length > 0 ? updateElements(one, rest.join('/'), change) : change(one)) ?? [];
  });
  return { ...root, children };
}

/** Sets attributes. Null removes one. */
export function withAttributes(
  target: XmlElement,
  changes: Readonly<Record<string, string | null>>,
): XmlElement {
  const pairs = Object.entries({ ...target.attributes, ...changes });
  const presentPairs = pairs.filter((pair): pair is [string, string] => pair[1] !== null);
  return { ...target, attributes: Object.fromEntries(presentPairs) };
}

/** Puts `child` in the place of the first child of its name, or else at the end. */
export function replaceOrAppendChild(parent: XmlElement, child: XmlElement): XmlElement {
  const at = parent.children.findIndex(({ name }) => name === child.name);
  const children = [...parent.children];
  children[at < 0 ? children.length : at] = child;
  return { ...parent, children };
}

const matchesPathStep = ({ name }: XmlElement, step: string): boolean =>
  step === '*' || name === step;
