/** A guest is booted, filled and saved once. Every run restores it, and so starts from the same memory. */
import { createHash } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { MemoryPath } from '../../../src/ports/hypervisor.ts';
import { serialFile } from '../../libvirt/cluster/domains.ts';
import { EXCHANGE, SHARED } from '../../libvirt/cluster/host.ts';
import type { GuestObserver } from '../../migration/guest-observer.ts';
import { until } from '../../until.ts';
import type { Site } from '../site.ts';
import { cachedGuest } from './cache.ts';

/** Puts the guest's files on the site, and boots and saves it unless the cache has it. */
export type Guest = (site: Site, onNote: (text: string) => void) => Promise<SavedGuest>;

export interface SavedGuest {
  /** The domain's name. */
  readonly name: string;
  readonly memoryBytes: number;
  readonly xml: string;
  /** Holds the files `state` and `disk`. The hosts see it at the same path. */
  readonly directory: string;
  /** The path that dwcp must take. */
  readonly dataPath: MemoryPath['dataPath'];
  readonly disk?: GuestDisk;
  createObserver(): GuestObserver;
}

export interface GuestDisk {
  readonly image: string;
  readonly sizeBytes: number;
  /** The backing file of an overlay, which all hosts reach. */
  readonly base?: string;
  /** Only the source has the image, so it must be copied. */
  readonly isLocal: boolean;
  /** Makes the image what it was when the guest was saved. */
  renew(): Promise<void>;
}

export interface Recipe {
  readonly name: string;
  readonly xml: string;
  /** What the saved state depends on, besides the XML, its boot files and the hosts' software. */
  readonly ingredients?: unknown;
  /** The image that is saved with the memory. */
  readonly image?: string | undefined;
  /** Calls `boot`, and resolves once the guest is as every run should find it. */
  fill(boot: () => Promise<unknown>, directory: string): Promise<void>;
}

/** libvirt restores a domain only under the UUID that it was saved with. */
export function uuidElement(name: string): string {
  return `<uuid>${createHash('sha256').update(name).digest('hex').slice(0, 32)}</uuid>`;
}

/** Resolves with the guest's directory in the cache. */
export function saveOnce(
  site: Site,
  { name, xml, ingredients, image, fill }: Recipe,
  onNote: (text: string) => void,
): Promise<string> {
  const { source, versions } = site;
  const bootFiles = [...xml.matchAll(/<(?:kernel|initrd|loader)[^>]*>([^<]+)/g)].map(([, path]) =>
    createHash('sha256')
      .update(readFileSync(`${path}`))
      .digest('hex'),
  );
  const all = [xml.replaceAll(SHARED, ''), bootFiles, versions.qemu, versions.libvirt, ingredients];
  return cachedGuest(name, all, async (draft) => {
    onNote(`booting and filling the guest ${name} (once)`);
    clearSerialFiles(site, name);
    await fill(() => source.virsh('create', xmlFile(name, xml)), draft);
    await source.virsh('save', name, join(draft, 'state'));
    if (image !== undefined) await source.run('cp', image, join(draft, 'disk'));
    // Writing these files back would disturb the first runs.
    await source.sh(`sync ${draft}/*`);
  });
}

/** Defines the domain on the source, and lets it go on from its saved state. */
export async function restore({ source }: Site, guest: SavedGuest): Promise<void> {
  const file = xmlFile(guest.name, guest.xml);
  await source.virsh('define', file);
  await source.virsh('restore', join(guest.directory, 'state'), '--xml', file);
}

/** Ends and undefines the domain wherever it is, and deletes the copies of a local disk. */
export async function remove({ lab }: Site, { name, disk }: SavedGuest): Promise<void> {
  for (const host of lab.hosts) {
    // A migration that was cut off may still be cleaning up.
    const isGone = async (): Promise<boolean> => {
      await host.virsh(`destroy ${name}; undefine ${name}`).catch(() => null);
      return !(await host.virsh('list', '--all', '--name')).split('\n').includes(name);
    };
    await until(isGone, `${name} is gone from ${host.name}`);
    if (disk?.isLocal) await host.run('rm', '-f', disk.image);
  }
}

/** The files exist from the start, so that an observer sees the first byte on each host. */
export function clearSerialFiles(site: Site, name: string): void {
  for (const file of serialFiles(site, name)) writeFileSync(file, '');
}

/** The source's comes first. */
export function serialFiles({ lab }: Site, name: string): string[] {
  return lab.hosts.map((host) => serialFile(host, name));
}

function xmlFile(name: string, xml: string): string {
  const file = join(EXCHANGE, `${name}.xml`);
  writeFileSync(file, xml);
  return file;
}
