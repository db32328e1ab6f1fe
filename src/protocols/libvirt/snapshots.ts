/** What the metadata of snapshots and checkpoints says, and what a host accepts of it. */
import type { DomainId, Snapshot } from '../../ports/libvirt/daemon.ts';
import type { XmlElement } from '../../ports/libvirt/xml.ts';
import { DwcpError, outcomeOf } from '../../util/errors.ts';
import { protocolViolation } from '../migration/errors.ts';
import { fieldsOf } from '../vmm/answers.ts';
import { disksOf } from './disks/domain-disks.ts';
import {
  element,
  find,
  findAll,
  formatXml,
  parseXml,
  textAt,
  updateElements,
  withAttributes,
} from './xml.ts';

const ROOT_ELEMENT_BY_KIND = {
  snapshot: 'domainsnapshot',
  checkpoint: 'domaincheckpoint',
} as const;
const ALLOWED_CHILD_PATTERN =
  /^(?:name|description|state|parent|creationTime|memory|disks|revertDisks|domain|inactiveDomain|cookie)$/;
/** libvirt makes a file of that name. */
const SNAPSHOT_NAME_PATTERN = /^[^./][^/]*$/;

/** A checkpoint works without its copy of the domain, which may name discs that are long gone. */
export function snapshotForDestination(snapshot: Snapshot): Snapshot {
  if (snapshot.kind === 'snapshot') return snapshot;
  return {
    ...snapshot,
    xml: formatXml(updateElements(parseXml(snapshot.xml), 'domain', () => null)),
  };
}

/** A copy has only a disk's present contents. */
export function checkSnapshotSurvivesCopy(
  { kind, name, xml }: Snapshot,
  copiedDiskNames: readonly string[],
): void {
  if (kind !== 'snapshot' || copiedDiskNames.length === 0) return;
  for (const { attributes } of findAll(parseXml(xml), 'disks/disk')) {
    const { name: disk = '', snapshot } = attributes;
    if (snapshot === 'no' || !copiedDiskNames.includes(disk)) continue;
    throw new DwcpError(
      'ERR_DWCP_LOCAL_DISK',
      `disk "${disk}" cannot be copied: its snapshot "${name}" would be lost`,
      {
        hint: 'Stop the VM and migrate it then, which keeps its snapshots. Or, if you no longer need the snapshot, delete it with "virsh snapshot-delete".',
      },
    );
  }
}

/** A child of `dropped` gets its grandparent as its parent, as after `virsh snapshot-delete`. */
export function withoutParent(snapshot: Snapshot, dropped: Snapshot): Snapshot {
  const root = parseXml(snapshot.xml);
  if (snapshot.kind !== dropped.kind || textAt(root, 'parent/name') !== dropped.name)
    return snapshot;
  const grandparent = find(parseXml(dropped.xml), 'parent') ?? null;
  return { ...snapshot, xml: formatXml(updateElements(root, 'parent', () => grandparent)) };
}

/** The images that hold the snapshot themselves, and not in an overlay. */
export function imagesWithInternalSnapshot({ xml }: Snapshot): readonly string[] {
  const root = parseXml(xml);
  const names = findAll(root, 'disks/disk')
    .filter(({ attributes }) => attributes['snapshot'] === 'internal')
    .map(({ attributes }) => attributes['name']);
  return findAll(root, 'domain')
    .flatMap(disksOf)
    .flatMap(({ name, file }) => (names.includes(name) ? (file ?? []) : []));
}

export function creationTimeMsOf({ xml }: Snapshot): number {
  return 1000 * Number(textAt(parseXml(xml), 'creationTime') ?? 0);
}

/**
 * Checks a peer's snapshot. Reverting to it starts the domain inside it, and deleting it deletes
 * its files, so `checkDomain` must accept both.
 */
export function validateSnapshot(
  received: unknown,
  id: DomainId,
  checkDomain: (domain: XmlElement) => void,
): Snapshot {
  const { kind, xml, isCurrent } = fieldsOf(received);
  if ((kind !== 'snapshot' && kind !== 'checkpoint') || typeof xml !== 'string')
    throw invalidSnapshotsError();
  const root = parseXml(xml, `the source's ${kind}`);
  const nameElement = find(root, 'name');
  const hasOnlyKnownElements =
    root.name === ROOT_ELEMENT_BY_KIND[kind] &&
    root.children.every(({ name }) => ALLOWED_CHILD_PATTERN.test(name));
  if (
    !hasOnlyKnownElements ||
    nameElement?.children.length !== 0 ||
    !SNAPSHOT_NAME_PATTERN.test(nameElement.text)
  )
    throw invalidSnapshotsError();
  const domains = [
    ...findAll(root, 'domain'),
    ...findAll(root, 'inactiveDomain'),
    snapshotFilesAsDomain(root, id),
  ];
  const name = nameElement.text;
  for (const domain of domains) {
    if (textAt(domain, 'uuid') !== id.uuid) throw invalidSnapshotsError();
    const checkOutcome = outcomeOf(() => checkDomain({ ...domain, name: 'domain' }));
    if (!checkOutcome.ok) throw refusalOfSnapshot({ kind, name }, checkOutcome.error);
  }
  return { kind, name, xml: formatXml(root), isCurrent: isCurrent === true };
}

export function refusalOfSnapshot(
  { kind, name }: Pick<Snapshot, 'kind' | 'name'>,
  { code, message, hint }: DwcpError,
): DwcpError {
  return new DwcpError(code, `in its ${kind} "${name}", ${message}`, hint === null ? {} : { hint });
}

/** A domain whose disks are the overlays and the saved memory of the snapshot. */
function snapshotFilesAsDomain(snapshot: XmlElement, id: DomainId): XmlElement {
  // A host allows more paths for a disc, but libvirt would write to these and delete them.
  const overlays = [...findAll(snapshot, 'disks/*'), ...findAll(snapshot, 'revertDisks/*')].map(
    (overlay) => withAttributes(overlay, { device: null }),
  );
  const memory = findAll(snapshot, 'memory').map(({ attributes }) =>
    element('disk', {}, [element('source', attributes)]),
  );
  return domainWithDisks(id, [...overlays, ...memory]);
}

/** Lets the allow list judge the paths to which a migration would write. */
export function domainWithImages(id: DomainId, files: readonly string[]): XmlElement {
  const disks = files.map((file) => element('disk', {}, [element('source', { file })]));
  return domainWithDisks(id, disks);
}

function domainWithDisks({ name, uuid }: DomainId, disks: readonly XmlElement[]): XmlElement {
  const devices = element('devices', {}, disks);
  return element('domain', {}, [element('name', {}, name), element('uuid', {}, uuid), devices]);
}

export function invalidSnapshotsError(): DwcpError {
  return protocolViolation("the source sent invalid metadata of the domain's snapshots");
}
