/** One image file, with the blocks that a guest would read from it. An overlay begins as a copy of its backing file. */
import { SimMemory } from '../memory.ts';

export type ImageFormat = 'raw' | 'qcow2';
/** How hosts can recognise a volume: by a probe beside it, by its WWID, or not at all. */
export type VolumeKind = 'file' | 'lun' | 'nameless';

export interface ImageSpec {
  readonly path: string;
  readonly format: ImageFormat;
  readonly pageCount: number;
  readonly backing?: SimImage | null;
}

export class SimImage extends SimMemory {
  readonly path: string;
  readonly format: ImageFormat;
  readonly backing: SimImage | null;
  /** Unique in the world: a file created later at the same path has a different identity. */
  readonly identity: string;
  kind: VolumeKind = 'file';
  /** A clone of the file system keeps the inode, and the probes written so far. */
  inode: string;
  probes: string[] = [];
  /** The QEMU processes that have the file open. */
  readonly users: Set<object> = new Set();
  /** Stands in for the modification time: every write raises it. */
  version = 1;
  /** The host whose agent has the image open for writing. */
  writer: string | null = null;
  /**
   * For each block that an agent wrote but has not flushed, the old contents that a power loss
   * restores.
   */
  readonly #unflushed = new Map<number, Uint8Array>();
  readonly #backingVersion: number | undefined;

  constructor({ path, format, pageCount, backing = null }: ImageSpec, identity: string) {
    super(pageCount);
    this.path = path;
    this.format = format;
    this.backing = backing;
    this.#backingVersion = backing?.version;
    this.identity = identity;
    this.inode = identity;
    if (backing !== null) this.bytes.set(backing.bytes);
  }

  /** This image and its backing files, nearest first. */
  get chain(): readonly SimImage[] {
    return [this, ...(this.backing?.chain ?? [])];
  }

  /** Whether `image` is in this overlay's chain, and has not been written since it was covered. */
  covers(image: SimImage): boolean {
    if (this.backing === image) return image.version === this.#backingVersion;
    return this.backing?.covers(image) ?? false;
  }

  /** A snapshot by the storage, which keeps all but the identity. A replica keeps that too. */
  clone(identity = `clone of ${this.identity}`): SimImage {
    const { kind, inode, probes, bytes } = this;
    const clone = new SimImage(this, identity);
    clone.bytes.set(bytes);
    return Object.assign(clone, { kind, inode, probes: [...probes] });
  }

  get unflushedBlocks(): number {
    return this.#unflushed.size;
  }

  /** A guest's write is durable at once, as if the guest flushed each one. */
  override write(page: number, word: number, value: number): void {
    super.write(page, word, value);
    this.version += 1;
  }

  override writePage(page: number, bytes: Uint8Array | null): void {
    if (!this.#unflushed.has(page)) this.#unflushed.set(page, this.page(page).slice());
    super.writePage(page, bytes);
    this.version += 1;
  }

  flush(): void {
    this.#unflushed.clear();
  }

  loseUnflushed(): void {
    for (const [page, bytes] of this.#unflushed) super.writePage(page, bytes);
    this.#unflushed.clear();
  }
}
