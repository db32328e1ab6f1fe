/**
 * What the XML of a domain in the log says. Parsing it takes about a millisecond, and listings,
 * starts and migrations look at many domains, so each revision is parsed once.
 */
import type { DomainSpec } from '../../ports/domains.ts';
import type { WrittenDisk } from '../../ports/vmm/disk-images.ts';
import { filesWrittenBy, writtenDisks } from '../../protocols/libvirt/definition.ts';
import { parseXml } from '../../protocols/libvirt/xml.ts';
import { attempt } from '../../util/steps.ts';

export interface DomainContents {
  readonly files: readonly string[];
  readonly disks: readonly WrittenDisk[];
}

const cache = new WeakMap<DomainSpec, DomainContents | null>();

/** Null for damaged XML. */
export function contentsOf(spec: DomainSpec): DomainContents | null {
  if (!cache.has(spec)) cache.set(spec, read(spec));
  return cache.get(spec) ?? null;
}

function read({ xml, uuid, sharedDisks }: DomainSpec): DomainContents | null {
  const root = attempt(() => parseXml(xml));
  if (!root.ok) return null;
  const disks = attempt(() => writtenDisks(root.value, sharedDisks));
  return { files: filesWrittenBy(root.value, uuid), disks: disks.ok ? disks.value : [] };
}
