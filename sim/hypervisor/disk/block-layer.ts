/** The drives of one simulated guest process. The guest writes to the top image of each. */

import type { ExceededThreshold } from '../../../src/ports/write-watch.ts';
import { DwcpError } from '../../../src/util/errors.ts';
import type { SimHost } from '../../world/world.ts';
import { BlockNode, refusal, type SimBitmap } from './block-node.ts';
import type { SimImage } from './image.ts';
import { type HostStorage, SHARED_VOLUME, storageOf } from './storage.ts';
import type { VolumeClient } from './storage-link.ts';
import { accessOf } from './volume-access.ts';

export interface BlockExport {
  readonly node: BlockNode;
  readonly bitmaps: ReadonlyMap<string, SimBitmap>;
  /** `block-export-del` was answered, and the export is not gone yet. */
  isClosing: boolean;
}

export class BlockLayer {
  /** The top node of each drive, keyed by the drive's name: `vda`, `vdb` and so on. */
  readonly drives: Map<string, BlockNode> = new Map();
  readonly nodes: BlockNode[] = [];
  readonly exports: Map<string, BlockExport> = new Map();
  /** Where the NBD server listens. Null without a server. */
  serverPath: string | null = null;
  /** The agent could not let the frozen process's Ceph client run. */
  isUntraceable = false;
  onThreshold: (event: ExceededThreshold, node: string) => void = () => {};
  readonly process: VolumeClient;
  readonly #host: SimHost;
  readonly #storage: HostStorage;

  /** Throws `ERR_DWCP_GUEST_FAILED` when the host lacks one of the files, as QEMU would exit. */
  constructor(process: VolumeClient, host: SimHost, files: readonly string[]) {
    this.process = process;
    this.#host = host;
    this.#storage = storageOf(host);
    const images = files.map((file) => this.#storage.find(file) ?? missing(file));
    for (const [index, image] of images.entries()) {
      this.#attach(`vd${String.fromCharCode(0x61 + index)}`, image);
    }
  }

  /** The top image of each drive. */
  get images(): readonly SimImage[] {
    return [...this.drives.values()].map(({ image }) => image);
  }

  get usesSharedVolume(): boolean {
    return this.nodes.some(({ image }) => image.path.startsWith(SHARED_VOLUME));
  }

  /** Its requests to the shared volume get no answer. */
  get isCutOff(): boolean {
    return !this.#storage.link.isOpen && this.usesSharedVolume;
  }

  /** Applies one guest write to every drive. */
  write(block: number, word: number): void {
    if (this.isCutOff) this.#storage.link.noteWrite(this.process);
    for (const [drive, node] of this.drives) {
      const page = block % node.image.pageCount;
      this.#storage.lastWrites.write(this.process.vm, drive, node.image, page, word);
      node.markDirty(page);
      const exceeded = node.noteWrite(page);
      if (exceeded !== null) this.onThreshold(exceeded, node.storageName);
      node.access.written(this.process, page);
    }
  }

  /**
   * The reason why the guest must not run on these drives now. Null if every drive durably holds
   * the VM's last write.
   */
  findDiskInconsistency(): string | null {
    for (const [drive, { image }] of this.drives) {
      const block = this.#storage.lastWrites.firstStaleBlock(this.process.vm, drive, image);
      if (block !== null) return `lost a write to block ${block} (${image.path})`;
      for (const each of image.chain) {
        const staleness = accessOf(each, this.#host.world).staleness(this.process.host);
        if (staleness !== null) return `${staleness} (${each.path})`;
      }
      const { unflushedBlocks, writer } = image;
      if (writer !== null) return 'still has a writer beside the guest';
      if (unflushedBlocks > 0) return `has ${unflushedBlocks} blocks that are not flushed`;
    }
    return null;
  }

  /** A live snapshot. The bitmaps stay with the old node, which sees no more writes. */
  snapshot(drive: string, path: string): void {
    const top = this.drives.get(drive);
    if (top === undefined) throw refusal(`Cannot find device='${drive}'`);
    if (this.#storage.find(path)?.users.size) throw refusal(`Failed to get "write" lock: ${path}`);
    const { image: backing } = top;
    const { pageCount } = backing;
    top.isReadOnly = true;
    this.#attach(drive, this.#storage.create({ path, format: 'qcow2', pageCount, backing }));
  }

  node(name: string): BlockNode {
    const node =
      this.drives.get(name) ??
      this.nodes.find((each) => [each.name, each.storageName].includes(name));
    if (node === undefined) throw refusal(`Cannot find device='' nor node-name='${name}'`);
    return node;
  }

  /** Closing a volume flushes it. What a crash loses of an unsafe cache is not dwcp's fault. */
  forgetCache(): void {
    for (const { access } of this.nodes) access.flush(this.process.host);
  }

  /** Releases the images and the NBD server when the process exits. */
  close(): void {
    this.forgetCache();
    this.serverPath = null;
    this.exports.clear();
    for (const image of this.images.flatMap(({ chain }) => chain)) image.users.delete(this);
  }

  #attach(drive: string, image: SimImage): void {
    const node = new BlockNode(
      `#block${100 + this.nodes.length}`,
      image,
      accessOf(image, this.#host.world),
    );
    this.nodes.push(node);
    this.drives.set(drive, node);
    for (const each of image.chain) each.users.add(this);
  }
}

function missing(file: string): never {
  const what = `QEMU exited: Could not open '${file}': No such file or directory`;
  throw new DwcpError('ERR_DWCP_GUEST_FAILED', what);
}
