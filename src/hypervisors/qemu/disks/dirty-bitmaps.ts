/**
 * QEMU's dirty bitmaps for a disk. Each pass starts a new bitmap, because QEMU cannot export a bitmap that still
 * records. The home bitmap records from the VM's arrival on, so that a move back sends only the changes.
 */
import { DwcpError } from '../../../util/errors.ts';
import { PAGE_BYTES } from '../memory.ts';
import type { Qmp } from '../qmp.ts';
import type { CopiedDisk } from './disk-terms.ts';
import { type NodeFacts, readNode, readNodes } from './node-facts.ts';

const PREFIX = 'dwcp-';
const HOME = `${PREFIX}home-`;
/** 8 MiB of QEMU's memory: up to 256 GiB a disk has a bit for each page. */
const BITS_MAX = 2 ** 26;
/** The poll needs no delay: QEMU's main loop makes progress during each query. */
const TURNS_MAX = 1_000;

type Tracked = Pick<CopiedDisk, 'name' | 'nodeName' | 'sizeBytes'>;

export function isOurs(name: string): boolean {
  return name.startsWith(PREFIX);
}

/**
 * QEMU refuses `loadvm` on a disk that has any bitmap, and gives no warning in time to remove one. So a format with
 * internal snapshots gets no home bitmap, and its way back is surveyed. A survey also sees what a `loadvm` changed.
 */
export function mayHaveHomeBitmap({ format }: { readonly format: string }): boolean {
  return format === 'raw';
}

/** The call must come before the VM runs. */
export async function recordSinceArrival(qmp: Qmp, disk: Tracked, epoch: number): Promise<void> {
  await qmp.ask('block-dirty-bitmap-add', newBitmap(disk, homeName(disk.name, epoch)));
}

/** The epoch of the node's home bitmap. Null when that bitmap is missing, stopped or inconsistent. */
export function recordedEpochOf(node: NodeFacts, disk: string): number | null {
  for (const { name = '', recording, inconsistent } of node['dirty-bitmaps'] ?? []) {
    const epoch = Number.parseInt(name.slice(HOME.length), 10);
    if (name === homeName(disk, epoch) && recording && !inconsistent) return epoch;
  }
  return null;
}

/** Removes the pass bitmaps of all disks. No export may be active. Home bitmaps stay. */
export async function removePassBitmaps(qmp: Qmp): Promise<void> {
  for (const { 'node-name': node, 'dirty-bitmaps': bitmaps = [] } of await readNodes(qmp)) {
    for (const { name = '' } of bitmaps) {
      if (!isOurs(name) || name.startsWith(HOME)) continue;
      await qmp.ask('block-dirty-bitmap-remove', { node, name });
    }
  }
}

export class DirtyBitmaps {
  readonly #qmp: Qmp;
  readonly #disk: Tracked;
  #pass = 0;

  constructor(qmp: Qmp, disk: Tracked) {
    this.#qmp = qmp;
    this.#disk = disk;
  }

  /** Starts recording, and must precede the first read. The home bitmap of `homeEpoch` is merged in as dirty. */
  async begin(homeEpoch: number | null): Promise<void> {
    const target = this.#recording;
    await this.#qmp.ask('block-dirty-bitmap-add', newBitmap(this.#disk, target));
    if (homeEpoch === null) return;
    const { name, nodeName: node } = this.#disk;
    const bitmaps = [homeName(name, homeEpoch)];
    await this.#qmp.ask('block-dirty-bitmap-merge', { node, target, bitmaps });
  }

  /** Bytes dirtied since `begin`, or since the start of the last `exportDirty`. */
  async dirtyBytes(): Promise<number> {
    const { 'dirty-bitmaps': bitmaps = [] } = await readNode(this.#qmp, this.#disk.nodeName);
    const found = bitmaps.find(({ name }) => name === this.#recording);
    if (found?.recording === true) return found.count;
    const what = `somebody stopped the dirty bitmap of disk "${this.#disk.name}"`;
    throw new DwcpError('ERR_DWCP_GUEST_STATE', what, { hint: 'Move the VM again.' });
  }

  /** Exports the disk with its frozen bitmap while `read` runs. A new bitmap records later writes. */
  async exportDirty(read: (exportName: string, bitmap: string) => Promise<void>): Promise<void> {
    const frozen = { node: this.#disk.nodeName, name: this.#recording };
    this.#pass += 1;
    // One transaction: no write falls between the two bitmaps.
    const actions = [
      { type: 'block-dirty-bitmap-add', data: newBitmap(this.#disk, this.#recording) },
      { type: 'block-dirty-bitmap-disable', data: frozen },
    ];
    await this.#qmp.ask('transaction', { actions });
    await this.export((exportName) => read(exportName, frozen.name), [frozen.name]);
    await this.#qmp.ask('block-dirty-bitmap-remove', frozen);
  }

  /** While `read` runs, QEMU serves the disk. After a failure the export goes with the server. */
  async export(
    read: (exportName: string) => Promise<void>,
    bitmaps: readonly string[] = [],
  ): Promise<void> {
    const { name, nodeName } = this.#disk;
    const id = `${PREFIX}${name}`;
    await this.#qmp.ask('block-export-add', {
      type: 'nbd',
      id,
      'node-name': nodeName,
      name: id,
      bitmaps,
    });
    await read(id);
    await this.#qmp.ask('block-export-del', { id, mode: 'hard' });
    // A bitmap cannot be removed while its export is still there.
    for (let turn = 0; turn < TURNS_MAX; turn += 1) {
      const exports =
        await this.#qmp.ask<readonly { readonly id: string }[]>('query-block-exports');
      if (!exports.some((each) => each.id === id)) return;
    }
    throw new DwcpError('ERR_DWCP_TIMEOUT', `QEMU does not end the export of disk "${name}"`);
  }

  get #recording(): string {
    return `${PREFIX}pass-${this.#pass}`;
  }
}

function homeName(disk: string, epoch: number): string {
  return `${HOME}${epoch}-${disk}`;
}

function newBitmap({ nodeName, sizeBytes }: Tracked, name: string): Record<string, unknown> {
  const granularity = Math.max(PAGE_BYTES, 2 ** Math.ceil(Math.log2(sizeBytes / BITS_MAX)));
  return { node: nodeName, name, granularity };
}
