/** The disk of a saved Debian guest, in each kind of image. */
import { execFile } from 'node:child_process';
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { promisify } from 'node:util';
import type { QemuBinary } from '../../src/ports/vmm/host.ts';
import { assert } from '../../src/util/assert.ts';
import { qemuImg } from '../migration/qemu-mirror.ts';
import type { SavedVm } from '../migration/qemu-vm.ts';

/**
 * `shifted` holds the disk a sector further on, like an image whose partition is not aligned. dwcp
 * reads and indexes it just the same, but finds no page of memory in it.
 */
const SHIFT_BYTES = 512;
/** Both hosts reach the image, unless it is local. Both always reach an overlay's base. */
const LAYOUTS = {
  raw: { file: 'raw', options: 'format=raw', isLocal: false },
  shifted: { file: 'shifted', options: `format=raw,offset=${SHIFT_BYTES}`, isLocal: false },
  overlay: { file: 'overlay', options: 'format=qcow2', isLocal: false },
  'local-overlay': { file: 'overlay', options: 'format=qcow2', isLocal: true },
  'local-qcow2': { file: 'qcow2', options: 'format=qcow2', isLocal: true },
} as const;
export type Layout = keyof typeof LAYOUTS;

const DROP_TRIES_MAX = 10;
const DROP_RETRY_MS = 100;

const run = promisify(execFile);

/** The VM with a new overlay in `directory`, from which it can boot. */
export async function withNewOverlay(
  vm: SavedVm,
  base: string,
  directory: string,
): Promise<SavedVm> {
  const path = join(directory, 'overlay');
  await qemuImg(vm.qemu, 'create', '-f', 'qcow2', '-F', 'raw', '-b', base, path);
  return withDisk(vm, path, 'overlay');
}

/** Writes the images of the other layouts beside the overlay. */
export async function convertOverlay(qemu: QemuBinary, directory: string): Promise<void> {
  const at = (file: string): string => join(directory, file);
  for (const format of ['raw', 'qcow2'])
    await qemuImg(qemu, 'convert', '-O', format, at('overlay'), at(format));
  const shift = [`seek=${SHIFT_BYTES}`, 'oflag=seek_bytes', 'conv=sparse,fsync'];
  await run('dd', [`if=${at('raw')}`, `of=${at('shifted')}`, 'bs=64K', ...shift]);
  // Direct I/O needs whole pages.
  await run('truncate', ['--size', '%4096', at('shifted')]);
}

/** The VM with a new copy of its disk as it was saved, which replaces the last run's. */
export async function withFreshDisk(
  vm: SavedVm,
  layout: Layout,
  savedIn: string,
  directory: string,
): Promise<SavedVm> {
  const path = join(directory, 'disk');
  rmSync(path, { force: true });
  await run('cp', [
    '--sparse=always',
    '--reflink=never',
    join(savedIn, LAYOUTS[layout].file),
    path,
  ]);
  await run('sync', [path]);
  // The kernel keeps a page that something else holds at that moment, so one try may not be enough.
  for (let tries = 1; (await dropFromPageCache(path)) !== 0; tries += 1) {
    assert(tries < DROP_TRIES_MAX, `${path} leaves the page cache. Is TMPDIR on a disk?`);
    await delay(DROP_RETRY_MS);
  }
  return withDisk(vm, path, layout);
}

/** Whoever reads the file must wait for the storage. Resolves with the pages that are still cached. */
export async function dropFromPageCache(path: string): Promise<number> {
  await run('dd', [`if=${path}`, 'iflag=nocache', 'count=0']);
  const { stdout } = await run('fincore', ['--noheadings', '--output', 'PAGES', path]);
  return Number(stdout);
}

/** QEMU's manual asks for `cache=none` on shared storage. */
function withDisk(vm: SavedVm, path: string, layout: Layout): SavedVm {
  const { options, isLocal } = LAYOUTS[layout];
  const args = [...vm.args, '-drive', `file=${path},${options},if=virtio,cache=none`];
  return { ...vm, args, ...(isLocal ? { localDisk: path } : { sharedDisks: [path] }) };
}
