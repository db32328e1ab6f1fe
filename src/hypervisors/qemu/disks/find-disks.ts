/** Which disks of a VM move along, by the operator's wishes. A disk that cannot be copied is refused by name. */
import { resolve } from 'node:path';
import type { DiskWishes } from '../../../ports/hypervisor.ts';
import { DISKS_MAX } from '../../../protocols/migration/page-space.ts';
import { DwcpError } from '../../../util/errors.ts';
import { formatBytes } from '../../../util/units.ts';
import { type DriveDefinition, idOf, type MediumDefinition } from '../definition.ts';
import type { Qmp } from '../qmp.ts';
import { recordedEpochOf } from './dirty-bitmaps.ts';
import {
  BASES_MAX,
  type Base,
  COPIED_FORMATS,
  type CopiedDisk,
  DISK_BYTES_MAX,
  type DiskTerms,
  type SharedDisk,
} from './disk-terms.ts';
import { withoutSizeLimit } from './images/devices.ts';
import { identityOf, isDevice, likenessOf } from './images/files.ts';
import { chainOf, type ImageFacts, type NodeFacts, readNode } from './node-facts.ts';
import { proposeShared } from './shared-storage.ts';

/** `declared` are the files that were declared shared for the VM. */
export async function findDisks(
  qmp: Qmp,
  drives: readonly DriveDefinition[],
  declared: ReadonlySet<string>,
  { disks: policy = 'shared', diskChoices = {}, overwriteDisks = false }: DiskWishes,
): Promise<DiskTerms> {
  const media = mediaOf(drives);
  const choices = new Map(Object.entries(diskChoices));
  for (const name of choices.keys()) if (!media.has(name)) throw unknownDisk(name, media);
  const copied: CopiedDisk[] = [];
  const shared: SharedDisk[] = [];
  for (const [name, medium] of media) {
    const { file } = medium;
    const choice = choices.get(name) ?? null;
    if (choice === null && (policy === 'shared' || declared.has(file))) continue;
    const proposed = choice === null && policy === 'auto' ? proposeShared(file) : null;
    if (choice === 'shared' || proposed !== null) {
      shared.push(proposed ?? { file, inode: null });
      continue;
    }
    if (declared.has(file) && !medium.isReadOnly) throw declaredShared(name, file);
    const node = await readNode(qmp, medium.nodeName);
    const whyNot = whyNotCopied(medium, node.image) ?? whyNotBeside(copied, file);
    // A read-only medium may still be found under its name at the destination.
    if (whyNot !== null && medium.isReadOnly && choice === null) continue;
    if (whyNot !== null) throw notCopied(name, whyNot);
    const target = choice === null || choice === 'copy' ? null : resolve(choice);
    const mayOverwrite = overwriteDisks && target !== null;
    copied.push({ ...(await describeDisk(name, medium, node)), target, mayOverwrite });
  }
  return { copied, shared };
}

/** A snapshot that was taken during the move would stay behind unnoticed. */
export async function checkStillCopied(qmp: Qmp, disk: CopiedDisk): Promise<void> {
  const whyNot = whyNotCopied(disk, (await readNode(qmp, disk.nodeName)).image);
  if (whyNot !== null) throw notCopied(disk.name, whyNot);
}

/** The media keyed by disk name. Names are sanitised because they become file names. */
function mediaOf(drives: readonly DriveDefinition[]): ReadonlyMap<string, MediumDefinition> {
  const media = new Map<string, MediumDefinition>();
  for (const { name, medium } of drives) {
    if (medium === null) continue;
    // A device without an id is known by its node.
    const id = idOf(name).startsWith('/') ? medium.nodeName : idOf(name);
    let letters =
      id
        .replace(/[^\w.-]/g, '_')
        .replace(/^[._-]+/, '')
        .slice(0, 48) || 'disk';
    while (media.has(letters)) letters += '_';
    media.set(letters, medium);
  }
  return media;
}

async function describeDisk(
  name: string,
  { file, format, sizeBytes, nodeName, isReadOnly, backingFiles }: MediumDefinition,
  node: NodeFacts,
): Promise<Omit<CopiedDisk, 'target' | 'mayOverwrite'>> {
  const chain = chainOf(node.image);
  const bases: Base[] = [];
  for (const [index, base] of backingFiles.slice(0, BASES_MAX).entries()) {
    const baseFormat = chain[index + 1]?.format ?? '';
    const likeness = isCopiedFormat(baseFormat) ? await likenessOf(base) : null;
    if (likeness !== null) bases.push({ file: base, format: baseFormat, likeness });
  }
  const usedOf = (images: readonly ImageFacts[]): number => {
    return Math.min(
      sizeBytes,
      images.reduce((sum, image) => sum + usedBytesOf(image), 0),
    );
  };
  return {
    name,
    format,
    sizeBytes,
    file,
    nodeName,
    bases,
    usedBytes: usedOf(chain),
    topBytes: usedOf([node.image]),
    clusterBytes: format === 'qcow2' ? (node.image['cluster-size'] ?? null) : null,
    likeness: isReadOnly ? ((await likenessOf(file)) ?? '') : null,
    recordedEpoch: recordedEpochOf(node, name),
  };
}

/** A device does not tell how much of it is used. */
function usedBytesOf(image: ImageFacts): number {
  const file = withoutSizeLimit(image.filename);
  return isDevice(file) ? image['virtual-size'] : (image['actual-size'] ?? 0);
}

function isCopiedFormat(format: string): boolean {
  return COPIED_FORMATS.some((each) => each === format);
}

function whyNotCopied(
  { format, file, sizeBytes }: Pick<MediumDefinition, 'format' | 'file' | 'sizeBytes'>,
  image: ImageFacts,
): string | null {
  if (chainOf(image).some(({ encrypted }) => encrypted)) return 'its copy would not be encrypted';
  if (!isCopiedFormat(format)) return `its format is ${format}, and only raw and qcow2 are copied`;
  if (identityOf(file) === null) return `${file} is no file or device of this host`;
  if (sizeBytes === 0) return 'its size is 0';
  if (sizeBytes > DISK_BYTES_MAX) return `its size is above ${formatBytes(DISK_BYTES_MAX)}`;
  if (image['format-specific']?.data?.['data-file']) return 'its data are in a file of their own';
  const snapshots = (image.snapshots ?? []).map(({ name }) => `"${name}"`).join(', ');
  return snapshots === ''
    ? null
    : `its internal snapshots would be lost (${snapshots}); delvm deletes them`;
}

function whyNotBeside(copied: readonly CopiedDisk[], file: string): string | null {
  if (copied.length === DISKS_MAX) return `a VM takes at most ${DISKS_MAX} disks along`;
  const twin = copied.find((disk) => identityOf(disk.file) === identityOf(file));
  return twin === undefined ? null : `disk "${twin.name}" has the same file`;
}

function notCopied(name: string, why: string): DwcpError {
  return new DwcpError('ERR_DWCP_LOCAL_DISK', `disk "${name}" cannot be copied: ${why}`, {
    hint: `If both hosts see this disk, say --disk ${name}=shared.`,
  });
}

/** Every other host would go on taking the shared file for the VM's disk, without the writes to the copy. */
function declaredShared(name: string, file: string): DwcpError {
  const what = `disk "${name}" cannot be copied: ${file} is declared shared`;
  return new DwcpError('ERR_DWCP_LOCAL_DISK', what, {
    hint: 'Adopt the VM again without that --shared-disk, and define it again if it has a definition.',
  });
}

function unknownDisk(name: string, media: ReadonlyMap<string, unknown>): DwcpError {
  return new DwcpError('ERR_DWCP_USAGE', `the VM has no disk "${name}"`, {
    hint: `Its disks: ${[...media.keys()].join(', ') || 'none'}.`,
  });
}
