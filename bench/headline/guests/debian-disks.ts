/** The disk of a saved Debian guest, in each kind of image. */
import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { promisify } from 'node:util';
import { assert } from '../../../src/util/assert.ts';
import { type LabHost, LOCAL_IMAGES, SHARED } from '../../libvirt/cluster/host.ts';
import type { GuestDisk } from './saved-guest.ts';

/** All hosts reach the image, unless it is local. They always reach an overlay's base. */
const LAYOUTS = {
  raw: { format: 'raw', isLocal: false },
  shifted: { format: 'raw', isLocal: false },
  overlay: { format: 'qcow2', isLocal: false },
  'local-overlay': { format: 'qcow2', isLocal: true },
  'local-qcow2': { format: 'qcow2', isLocal: true },
} as const;
export type Layout = keyof typeof LAYOUTS;

/**
 * `shifted` holds the disk a sector further on, like an image whose partition is not aligned. dwcp
 * reads and indexes it just the same, but finds no page of memory in it.
 */
const SHIFT_BYTES = 512;
const DISK_BYTES = 4 * 2 ** 30;
const DROP_TRIES_MAX = 10;
const DROP_RETRY_MS = 100;

const run = promisify(execFile);

/** Copies an installed system to shared storage, unless it is there, and resolves with its path. */
export async function sharedBase(installed: string): Promise<string> {
  const base = join(SHARED, `${basename(dirname(installed))}.raw`);
  if (!existsSync(base)) await run('cp', ['--sparse=always', '--reflink=never', installed, base]);
  return base;
}

export function imagePath(name: string, layout: Layout): string {
  const { format, isLocal } = LAYOUTS[layout];
  return join(isLocal ? LOCAL_IMAGES : SHARED, `${name}-${layout}.${format}`);
}

/** QEMU's manual asks for `cache='none'` on shared storage. */
export function diskElement(name: string, layout: Layout): string {
  const slice = `<slices><slice type='storage' offset='${SHIFT_BYTES}' size='${DISK_BYTES}'/></slices>`;
  return `<disk type='file' device='disk'>
      <driver name='qemu' type='${LAYOUTS[layout].format}' cache='none' discard='unmap'/>
      <source file='${imagePath(name, layout)}'>${layout === 'shifted' ? slice : ''}</source>
      <target dev='vda' bus='virtio'/>
    </disk>`;
}

/** `saved` is the guest's overlay on `base`, as it was saved. */
export function debianDisk(
  host: LabHost,
  { name, layout, base, saved }: { name: string; layout: Layout; base: string; saved: string },
): GuestDisk {
  const { format, isLocal } = LAYOUTS[layout];
  const image = imagePath(name, layout);
  const isOverlay = layout === 'overlay' || layout === 'local-overlay';
  const overlay = `${image}.new`;
  const shift = `
    # Direct I/O needs whole pages.
    truncate --size ${DISK_BYTES + 4096} ${image}
    qemu-img convert -n --target-is-zero --target-image-opts ${overlay} \\
      driver=raw,offset=${SHIFT_BYTES},size=${DISK_BYTES},file.filename=${image}`;
  const flatten =
    layout === 'shifted' ? shift : `qemu-img convert -O ${format} ${overlay} ${image}`;
  const renew = async (): Promise<void> => {
    await host.sh(`
      rm -f ${image}
      cp ${saved} ${overlay}
      qemu-img rebase -u -F raw -b ${base} ${overlay}
      ${isOverlay ? `mv ${overlay} ${image}` : flatten}
      rm -f ${overlay}`);
    for (const path of [image, base]) await dropFromPageCache(host.file(path));
  };
  return { image, sizeBytes: DISK_BYTES, isLocal, renew, ...(isOverlay && { base }) };
}

/** Whoever reads the file must wait for the storage. */
async function dropFromPageCache(path: string): Promise<void> {
  await run('sync', [path]);
  // The kernel keeps a page that something else holds at that moment, so one try may not be enough.
  for (let tries = 1; ; tries += 1) {
    await run('dd', [`if=${path}`, 'iflag=nocache', 'count=0']);
    const { stdout } = await run('fincore', ['--noheadings', '--output', 'PAGES', path]);
    if (Number(stdout) === 0) return;
    assert(tries < DROP_TRIES_MAX, `${path} leaves the page cache. Is /srv on a disk?`);
    await delay(DROP_RETRY_MS);
  }
}
