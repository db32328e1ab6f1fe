/**
 * Notices a domain that was changed between its description and the start of libvirt's job.
 *
 * Begin's XML leaves out what libvirtd added by itself when it started the domain: the backing
 * chains that it read from the images, and the default DAC label. A restarted libvirtd no longer
 * knows that it added them, and prints them.
 */

import type { XmlElement } from '../../ports/libvirt/xml.ts';
import { findAll, formatXml, parseXml, updateElements, withAttributes } from './xml.ts';

const DEFAULT_DAC_LABEL = "<seclabel type='dynamic' model='dac' relabel='yes'/>\n";

/**
 * Compares two results of Begin, and returns the path of the first difference, or null. The path has
 * no values, which may be passwords. `describedLiveXml` is the live XML from the time of
 * `describedXml`. Without it, a backing chain that appears counts as a change.
 */
export function findDomainChange(
  describedXml: string,
  currentXml: string,
  describedLiveXml: string | null,
): string | null {
  if (describedXml === currentXml) return null;
  const [described, current] = [parseXml(describedXml), parseXml(currentXml)];
  const hasSameChains =
    describedLiveXml !== null &&
    backingChainsText(parseXml(describedLiveXml)) === backingChainsText(current);
  const normalizeForComparison = (domain: XmlElement): XmlElement => {
    // The guest's balloon changes `currentMemory` at any time.
    const withoutVolatileParts = withoutDefaultDacLabel(
      updateElements(domain, 'currentMemory', () => null),
    );
    return hasSameChains
      ? updateElements(withoutVolatileParts, 'devices/disk/backingStore', () => null)
      : withoutVolatileParts;
  };
  return firstDifference(
    normalizeForComparison(described),
    normalizeForComparison(current),
    '/domain',
  );
}

function withoutDefaultDacLabel(domain: XmlElement): XmlElement {
  return updateElements(domain, 'seclabel', (label) =>
    formatXml(label) === DEFAULT_DAC_LABEL ? null : label,
  );
}

/** The backing chains of all disks as one text. Only the live XML numbers their layers. */
function backingChainsText(domain: XmlElement): string {
  const withoutIndexes = (layer: XmlElement): XmlElement =>
    updateElements(withAttributes(layer, { index: null }), 'backingStore', withoutIndexes);
  const chains = findAll(domain, 'devices/disk').map((disk) =>
    findAll(disk, 'backingStore').map((layer) => formatXml(withoutIndexes(layer))),
  );
  return JSON.stringify(chains);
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
    const sameNameSiblings = longer.children.filter(({ name }) => name === child.name);
    const position = sameNameSiblings.length > 1 ? `[${sameNameSiblings.indexOf(child) + 1}]` : '';
    const childPath = `${path}/${child.name}${position}`;
    const counterpart = shorter.children[at];
    const difference =
      counterpart?.name === child.name ? firstDifference(child, counterpart, childPath) : childPath;
    if (difference !== null) return difference;
  }
  return null;
}
