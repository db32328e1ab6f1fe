/**
 * Selects the disks of a VM to copy, according to the operator's options. The error for a disk that
 * cannot be copied names that disk.
 */
import type { MigrationRequestOptions } from '../../../ports/hypervisor.ts';
import type { ImageFileQueries, ImageFingerprints } from '../../../ports/vmm/disk-images.ts';
import {
  BACKING_FILES_MAX,
  COPIED_FORMATS,
  type CopiedDisk,
  DISK_BYTES_MAX,
  DISKS_MAX,
  type ImageLayer,
  type SharedDisk,
} from '../../../ports/vmm/disk-parameters.ts';
import { DwcpError } from '../../../util/errors.ts';
import { shell } from '../../../util/shell.ts';
import { formatBytes } from '../../../util/units.ts';
import { formatOf, type NodeImage } from './backing-chain.ts';
import { homeBitmapEpochOf } from './bitmaps.ts';
import { type BlockNode, nodeRemovedError } from './block-nodes.ts';
import { formatDriverNodesOf } from './image-names.ts';

export interface Medium
  extends Pick<CopiedDisk, 'file' | 'format' | 'sizeBytes' | 'nodeName' | 'layers'> {
  readonly isReadOnly: boolean;
  readonly backingFiles: readonly string[];
  /** Why the image cannot be copied, although its file could be. */
  readonly copyObstacle?: string;
}

export interface SourceMedia {
  /** Keyed by disk name. */
  readonly media: ReadonlyMap<string, Medium>;
  readonly nodes: readonly BlockNode[];
  /** The files that were declared shared for the VM. */
  readonly declaredSharedFiles: ReadonlySet<string>;
  readonly files: ImageFileQueries;
}

export interface SelectedDisk extends Pick<CopiedDisk, 'name' | 'target' | 'mayOverwrite'> {
  readonly medium: Medium;
  readonly node: BlockNode;
}

export interface DiskSelection {
  readonly copied: readonly SelectedDisk[];
  readonly shared: readonly SharedDisk[];
}

export function selectDisks(
  { media, nodes, declaredSharedFiles, files }: SourceMedia,
  options: MigrationRequestOptions,
): DiskSelection {
  const { disks: policy = 'shared', diskChoices = {}, overwriteDisks = false } = options;
  const choices = new Map(Object.entries(diskChoices));
  for (const name of choices.keys())
    if (!media.has(name)) throw unknownDiskError(name, [...media.keys()]);
  const copied: SelectedDisk[] = [];
  const shared: SharedDisk[] = [];
  for (const [name, medium] of media) {
    const { file } = medium;
    // A medium that was removed or replaced is no longer on shared storage.
    const isAtOriginalPath = readPathOf(medium) === file;
    const isProvenShared = isAtOriginalPath && options.provenShared?.includes(file);
    const choice = choices.get(name) ?? (isProvenShared ? 'shared' : null);
    if (
      choice === null &&
      (policy === 'shared' || (isAtOriginalPath && declaredSharedFiles.has(file)))
    )
      continue;
    const mayBeShared = choice === null && policy === 'auto' && isAtOriginalPath;
    const inode = mayBeShared ? networkInodeOf(file, files) : null;
    if (choice === 'shared' || inode !== null) {
      shared.push({ file, inode });
      continue;
    }
    if (declaredSharedFiles.has(file) && !medium.isReadOnly)
      throw cannotCopySharedDiskError(name, file);
    const node = nodes.find((each) => each.name === medium.nodeName);
    if (node === undefined) throw nodeRemovedError(medium.nodeName);
    const obstacle =
      copyObstacle(medium, node, files) ?? conflictWithCopiedDisks(copied, medium, files);
    // Skip a read-only medium that cannot be copied: the destination may have it under the same
    // path.
    if (obstacle !== null && medium.isReadOnly && choice === null) continue;
    if (obstacle !== null) throw cannotCopyError(name, obstacle);
    const target = choice === 'copy' ? null : choice;
    copied.push({ name, medium, node, target, mayOverwrite: overwriteDisks && target !== null });
  }
  return { copied, shared };
}

/**
 * The files to fingerprint because the destination may already have them: a read-only image itself,
 * and the disk's backing files.
 */
export function filesToFingerprint(selected: SelectedDisk): readonly string[] {
  const { medium } = selected;
  const backingPaths = backingLayersOf(selected).map(({ readPath }) => readPath);
  return medium.isReadOnly ? [readPathOf(medium), ...backingPaths] : backingPaths;
}

export function toCopiedDisk(
  selected: SelectedDisk,
  fingerprints: ImageFingerprints,
  files: ImageFileQueries,
): CopiedDisk {
  const { medium, node, ...options } = selected;
  const { file, format, sizeBytes, nodeName, layers } = medium;
  const usedBytesOfImages = (images: readonly NodeImage[]): number => {
    // A block device does not report how much of it is used, so count its full size.
    const each = images.map(
      (image) => image[files.isDevice(image.file) ? 'sizeBytes' : 'usedBytes'],
    );
    return Math.min(
      sizeBytes,
      each.reduce((sum, bytes) => sum + bytes, 0),
    );
  };
  return {
    ...options,
    format,
    sizeBytes,
    file,
    nodeName,
    bases: backingLayersOf(selected).flatMap(({ readPath, ...base }) => {
      const fingerprint = fingerprints.get(readPath);
      return fingerprint === undefined ? [] : [{ ...base, likeness: fingerprint }];
    }),
    usedBytes: usedBytesOfImages(node.chain),
    topBytes: usedBytesOfImages(node.chain.slice(0, 1)),
    clusterBytes: format === 'qcow2' ? (node.chain[0]?.clusterBytes ?? null) : null,
    likeness: medium.isReadOnly ? (fingerprints.get(readPathOf(medium)) ?? '') : null,
    recordedEpoch: homeBitmapEpochOf(node, selected.name),
    ...(layers !== undefined && { layers }),
  };
}

/**
 * Says what a block-level copy of the node would lose, or null. Checked again at the switchover,
 * because a snapshot may be taken at any time.
 */
export function whyCopyWouldBeLossy({ chain }: BlockNode): string | null {
  if (chain.some(isEncrypted)) return 'its copy would not be encrypted';
  if (chain[0]?.hasDataFile === true) return 'it has an external data file';
  const snapshots = (chain[0]?.snapshots ?? []).map((name) => `"${name}"`).join(', ');
  if (snapshots === '') return null;
  return `its internal snapshots would be lost (${snapshots}). They migrate with a stopped VM, so stop it first, or delete them (for a domain, with "virsh snapshot-delete")`;
}

function isEncrypted(image: NodeImage): boolean {
  return (
    image.isEncrypted || formatDriverNodesOf(image.file).some(({ driver }) => driver === 'luks')
  );
}

export function localDiskError(name: string, file: string): DwcpError {
  const what = `cannot migrate the VM: disk "${name}" writes to ${file}, which is not declared shared between the hosts and is not set to be copied to the destination`;
  return new DwcpError('ERR_DWCP_LOCAL_DISK', what, {
    hint: 'Add --disks auto to copy the disk, or put it on storage that both hosts can access and declare it shared with --shared-disk.',
  });
}

export function cannotCopyError(name: string, why: string): DwcpError {
  return new DwcpError('ERR_DWCP_LOCAL_DISK', `disk "${name}" cannot be copied: ${why}`, {
    hint: `If both hosts can access this disk, pass ${shell`--disk ${name}=shared`}.`,
  });
}

/**
 * The inode of a file on network storage. The source only suggests that it is shared; the
 * destination verifies that by the inode.
 */
function networkInodeOf(file: string, files: ImageFileQueries): string | null {
  const inode = files.inodeOf(file);
  return inode !== null && files.isOnNetworkStorage(file) ? inode : null;
}

/** The path that leads to the file which QEMU has open. */
function readPathOf({ file, layers }: Medium): string {
  return layers?.[0]?.file ?? file;
}

function backingLayersOf({
  medium,
  node,
}: SelectedDisk): readonly (ImageLayer & { readPath: string })[] {
  const { backingFiles, layers = [] } = medium;
  // A chain with filters has fewer layers than names.
  const paths = layers.length === backingFiles.length + 1 ? layers.slice(1) : [];
  return backingFiles
    .slice(0, BACKING_FILES_MAX)
    .map((file, at) => {
      const image = node.chain[at + 1];
      return { file, format: image ? formatOf(image) : '', readPath: paths[at]?.file ?? file };
    })
    .filter(({ file, format }) => file.startsWith('/') && isCopiedFormat(format));
}

function isCopiedFormat(format: string): boolean {
  return COPIED_FORMATS.some((each) => each === format);
}

function copyObstacle(medium: Medium, node: BlockNode, files: ImageFileQueries): string | null {
  const { format, file, sizeBytes, copyObstacle: obstacle = null } = medium;
  const loss = whyCopyWouldBeLossy(node) ?? obstacle;
  if (loss !== null) return loss;
  if (!isCopiedFormat(format)) return `its format is ${format}, and only raw and qcow2 are copied`;
  if (files.identityOf(readPathOf(medium)) === null)
    return `${file} is not a file or device on the source`;
  if (sizeBytes === 0) return 'its size is 0';
  return sizeBytes > DISK_BYTES_MAX ? `its size is above ${formatBytes(DISK_BYTES_MAX)}` : null;
}

function conflictWithCopiedDisks(
  copied: readonly SelectedDisk[],
  medium: Medium,
  files: ImageFileQueries,
): string | null {
  if (copied.length === DISKS_MAX) return `a migration copies at most ${DISKS_MAX} disks`;
  const identity = files.identityOf(readPathOf(medium));
  const diskWithSameFile = copied.find(
    (other) => files.identityOf(readPathOf(other.medium)) === identity,
  );
  return diskWithSameFile === undefined
    ? null
    : `disk "${diskWithSameFile.name}" has the same file`;
}

/**
 * A disk declared as shared must not be copied: other hosts would keep using the shared file, which
 * would lack the writes to the copy.
 */
export function cannotCopySharedDiskError(name: string, file: string): DwcpError {
  const what = `disk "${name}" cannot be copied: ${file} is declared shared between the hosts (--shared-disk), and other hosts would keep using the outdated original`;
  return new DwcpError('ERR_DWCP_LOCAL_DISK', what, {
    hint: 'Migrate without copying this disk. If it is not really shared, repeat "dwcp vm adopt" without that --shared-disk, and also "dwcp vm define" if the VM was defined with it.',
  });
}

export function unknownDiskError(name: string, names: readonly string[]): DwcpError {
  return new DwcpError('ERR_DWCP_USAGE', `the VM has no disk "${name}"`, {
    hint: `Its disks: ${names.join(', ') || 'none'}.`,
  });
}
