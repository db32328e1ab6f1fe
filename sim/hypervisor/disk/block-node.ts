/** An image that a simulated QEMU has open, with its dirty bitmaps. */

import type { ExceededThreshold } from '../../../src/ports/write-watch.ts';
import { DwcpError } from '../../../src/util/errors.ts';
import { PAGE_BYTES } from '../../../src/util/pages.ts';
import type { SimImage } from './image.ts';
import { SHARED_VOLUME } from './storage.ts';
import type { VolumeAccess } from './volume-access.ts';

export interface SimBitmap {
  readonly blocks: Set<number>;
  isRecording: boolean;
}

export function refusal(what: string): DwcpError {
  return new DwcpError('ERR_DWCP_QMP', what);
}

export class BlockNode {
  readonly name: string;
  readonly image: SimImage;
  readonly access: VolumeAccess;
  readonly bitmaps: Map<string, SimBitmap> = new Map();
  /** True once a snapshot has turned the node into a backing file. */
  isReadOnly = false;
  /** The monitor has started an empty write. */
  wantsLock = false;
  /** Like the threshold, of the node below this one. */
  highestEndBytes = 0;
  thresholdBytes = 0;

  constructor(name: string, image: SimImage, access: VolumeAccess) {
    this.access = access;
    this.name = name;
    this.image = image;
  }

  bitmap(name: string): SimBitmap {
    const bitmap = this.bitmaps.get(name);
    if (bitmap === undefined) throw refusal(`Dirty bitmap '${name}' not found`);
    return bitmap;
  }

  addBitmap(name: string): void {
    if (this.bitmaps.has(name)) throw refusal(`Bitmap already exists: ${name}`);
    this.bitmaps.set(name, { blocks: new Set(), isRecording: true });
  }

  markDirty(block: number): void {
    for (const { blocks, isRecording } of this.bitmaps.values()) if (isRecording) blocks.add(block);
  }

  noteWrite(block: number): ExceededThreshold | null {
    const [endBytes, { thresholdBytes }] = [(block + 1) * PAGE_BYTES, this];
    this.highestEndBytes = Math.max(this.highestEndBytes, endBytes);
    if (thresholdBytes === 0 || endBytes <= thresholdBytes) return null;
    this.thresholdBytes = 0;
    return { file: this.image.path, thresholdBytes, excessBytes: endBytes - thresholdBytes };
  }

  get storageName(): string {
    return `${this.name}-storage`;
  }

  /** The node below this one, which the model has only for shared volumes. */
  describeStorage(): readonly Record<string, unknown>[] {
    const { kind } = this.access;
    if (!this.image.path.startsWith(SHARED_VOLUME) && kind === 'direct') return [];
    const { file, ro, detect_zeroes } = this.describe();
    const cache = { direct: kind !== 'cached', 'no-flush': kind === 'cached' };
    const drv = kind === 'ceph' ? 'rbd' : 'host_device';
    return [{ 'node-name': this.storageName, drv, file, ro, detect_zeroes, cache }];
  }

  /** QEMU's `BlockDeviceInfo`. */
  describe(): Record<string, unknown> {
    const { path, format, backing, chain } = this.image;
    const bitmaps = [...this.bitmaps].map(([name, { blocks, isRecording }]) => {
      return { name, count: blocks.size * PAGE_BYTES, recording: isRecording };
    });
    return {
      'node-name': this.name,
      file: path,
      drv: format,
      ro: this.isReadOnly,
      ...(backing === null ? {} : { backing_file: backing.path }),
      backing_file_depth: chain.length - 1,
      cache: { direct: true },
      detect_zeroes: 'off',
      image: describeImage(this.image),
      ...(bitmaps.length === 0 ? {} : { 'dirty-bitmaps': bitmaps }),
    };
  }
}

function describeImage({ path, format, pageCount, backing }: SimImage): Record<string, unknown> {
  const sizeBytes = pageCount * PAGE_BYTES;
  return {
    filename: path,
    format,
    'virtual-size': sizeBytes,
    'actual-size': sizeBytes,
    ...(backing === null
      ? {}
      : { 'backing-filename': backing.path, 'backing-image': describeImage(backing) }),
  };
}
