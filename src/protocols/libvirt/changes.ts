/**
 * Notices a domain that was changed between its description and the start of libvirt's job.
 *
 * Begin's XML leaves out what libvirtd added by itself when it started the domain: the default DAC
 * label, and the backing chains that it read from the images. A restarted libvirtd prints both. A
 * chain that appears still counts as a change, because a block job may have caused it.
 */

import type { XmlElement } from '../../ports/libvirt/xml.ts';
import { formatXml, parseXml, updateElements } from './xml.ts';

const DEFAULT_DAC_LABEL = "<seclabel type='dynamic' model='dac' relabel='yes'/>\n";

/**
 * Compares two results of Begin, and returns the path of the first difference, or null. The path has
 * no values, which may be passwords.
 */
export function findDomainChange(describedXml: string, currentXml: string): string | null {
  if (describedXml === currentXml) return null;
  return firstDifference(comparable(describedXml), comparable(currentXml), '/domain');
}

function comparable(xml: string): XmlElement {
  // The guest's balloon changes `currentMemory` at any time.
  const domain = updateElements(parseXml(xml), 'currentMemory', () => null);
  return updateElements(domain, 'seclabel', (label) =>
    formatXml(label) === DEFAULT_DAC_LABEL ? null : label,
  );
}

function firstDifference(one: XmlElement, other: XmlElement, path: string): string | null {
  const attribute = Object.keys({ ...one.attributes, ...other.attributes }).find(
    (name) => one.attributes[name] !== other.attributes[name],
  );
  if (attribute !== undefined) return `${path}/@${attribute}`;
  if (one.text !== other.text || (one.tail ?? '') !== (other.tail ?? '')) return path;
  // The longer list has the element that was added or removed.
  const [longer, shorter] =
    one.children.length > other.children.length ? [one, other] : [other, one];
  for (const [at, child] of longer.children.entries()) {
    const namesakes = longer.children.filter(({ name }) => name === child.name);
    const position = namesakes.length > 1 ? `[${namesakes.indexOf(child) + 1}]` : '';
    const childPath = `${path}/${child.name}${position}`;
    const counterpart = shorter.children[at];
    const difference =
      counterpart?.name === child.name ? firstDifference(child, counterpart, childPath) : childPath;
    if (difference !== null) return difference;
  }
  return null;
}
