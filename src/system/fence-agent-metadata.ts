/** What a fence agent says about itself with `action=metadata`, and how that changes its input. */

import { parseXml, XmlElement } from '@rgrove/parse-xml';
import { nullOnError } from '../util/errors.ts';

export interface FenceAgentMetadata {
  /** It fences by taking away an access that must first be granted, as `fence_scsi` does. */
  readonly needsUnfencing: boolean;
  readonly parameters: ReadonlyMap<string, FenceAgentParameter>;
}

interface FenceAgentParameter {
  readonly isFlag: boolean;
  readonly isOnByDefault: boolean;
}

const ON_PATTERN = /^(?:1|yes|on|true)$/i;
const OFF_PATTERN = /^"?(?:0|no|off|false)"?$/i;

/** An administrator's own agent may print no metadata, and then declares nothing. */
export function parseFenceAgentMetadata(xml: string): FenceAgentMetadata {
  const root = rootOf(xml);
  const parameters = elementsAt(root, 'parameters', 'parameter').map((parameter) => {
    const content = elementsAt(parameter, 'content')[0]?.attributes ?? {};
    const isFlag = content['type'] === 'boolean';
    const isOnByDefault = ON_PATTERN.test(content['default'] ?? '');
    return [canonicalName(parameter.attributes['name'] ?? ''), { isFlag, isOnByDefault }] as const;
  });
  const needsUnfencing = elementsAt(root, 'actions', 'action').some(
    ({ attributes }) => attributes['name'] === 'on' && attributes['automatic'] === '1',
  );
  return { needsUnfencing, parameters: new Map(parameters) };
}

/**
 * The option's line of input, if it needs one. Most agents only test whether a flag is present, so
 * `ssl_insecure=0` would turn it on. "Off" is therefore sent only where the default is "on".
 */
export function optionLine(
  name: string,
  value: string | number | boolean,
  { parameters }: FenceAgentMetadata,
): string {
  const parameter = parameters.get(canonicalName(name));
  const isOff = value === false || (parameter?.isFlag && OFF_PATTERN.test(String(value).trim()));
  if (isOff) return parameter?.isOnByDefault ? `${name}=0\n` : '';
  return `${name}=${value === true ? 1 : value}\n`;
}

function canonicalName(name: string): string {
  return name.replaceAll('-', '_');
}

function rootOf(xml: string): XmlElement | null {
  return nullOnError(() => parseXml(xml, { ignoreUndefinedEntities: true }).root);
}

function elementsAt(parent: XmlElement | null, ...path: readonly string[]): readonly XmlElement[] {
  const [name, ...rest] = path;
  if (parent === null) return [];
  if (name === undefined) return [parent];
  return parent.children.flatMap((child) =>
    child instanceof XmlElement && child.name === name ? elementsAt(child, ...rest) : [],
  );
}
