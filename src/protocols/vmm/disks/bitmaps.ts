/**
 * dwcp's dirty bitmaps in QEMU. Each copy pass starts a new pass bitmap, because QEMU cannot export
 * a bitmap that is still recording. The home bitmap records all writes since the VM arrived on this
 * host, so that a migration back sends only the changes.
 */
import type { CopiedDisk } from '../../../ports/vmm/disk-parameters.ts';
import type { QmpArguments } from '../../../ports/vmm/process.ts';
import type { BlockNode } from './block-nodes.ts';
import { BLOCK_BYTES } from './copied-disks.ts';

const DWCP_NAME_PREFIX = 'dwcp-';
const HOME_BITMAP_PREFIX = `${DWCP_NAME_PREFIX}home-`;
/**
 * Limits a dirty bitmap to 8 MiB of QEMU's memory. That gives one bit per 4 KiB block for disks up
 * to 256 GiB; larger disks get a coarser bitmap.
 */
const BITMAP_BITS_MAX = 2 ** 26;

/** True for the name of a bitmap or an export that dwcp made. */
export function isDwcpName(name: string): boolean {
  return name.startsWith(DWCP_NAME_PREFIX);
}

export function isPassBitmap(name: string): boolean {
  return isDwcpName(name) && !name.startsWith(HOME_BITMAP_PREFIX);
}

export function passBitmapName(pass: number): string {
  return `${DWCP_NAME_PREFIX}pass-${pass}`;
}

export function homeBitmapName(disk: string, epoch: number): string {
  return `${HOME_BITMAP_PREFIX}${epoch}-${disk}`;
}

export function exportName(disk: string): string {
  return `${DWCP_NAME_PREFIX}${disk}`;
}

/**
 * Whether a disk of this format gets a home bitmap, which records all writes since the VM arrived
 * so that a migration back sends only those. Formats with internal snapshots get none, because QEMU
 * refuses `loadvm` on a disk that has any bitmap. For those, a migration back compares block hashes
 * instead, which also detects what a `loadvm` changed.
 */
export function mayHaveHomeBitmap(format: string): boolean {
  return format === 'raw';
}

/**
 * The ownership epoch since which the disk's home bitmap (all writes since the VM arrived on this
 * host) has been recording. Null if that bitmap is missing or may lack writes.
 */
export function homeBitmapEpochOf(node: BlockNode, disk: string): number | null {
  for (const { name, isRecording } of node.bitmaps) {
    const epoch = Number.parseInt(name.slice(HOME_BITMAP_PREFIX.length), 10);
    if (name === homeBitmapName(disk, epoch) && isRecording) return epoch;
  }
  return null;
}

/** The arguments of `block-dirty-bitmap-add`. */
export function addBitmapArguments(
  { nodeName, sizeBytes }: Pick<CopiedDisk, 'nodeName' | 'sizeBytes'>,
  name: string,
): QmpArguments {
  const granularity = Math.max(BLOCK_BYTES, 2 ** Math.ceil(Math.log2(sizeBytes / BITMAP_BITS_MAX)));
  return { node: nodeName, name, granularity };
}
