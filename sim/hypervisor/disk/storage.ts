/**
 * The image files of a simulated world, on hosts' local disks or on the shared volume. They outlive
 * every process.
 */

import type { SimHost, World } from '../../world/world.ts';
import { SimRecordFiles } from '../record-files.ts';
import { StorageHangs } from './hangs.ts';
import { type ImageFormat, type ImageSpec, SimImage } from './image.ts';
import { LastWrites } from './last-writes.ts';
import { StorageLink } from './storage-link.ts';

/** Paths with this prefix name the same file on every host. */
export const SHARED_VOLUME = '/shared/';

export interface StrayWriter {
  readonly pid: number;
  readonly images: readonly SimImage[];
}

interface WorldStorage {
  readonly shared: Map<string, SimImage>;
  readonly lastWrites: LastWrites;
  readonly hosts: Map<SimHost, HostStorage>;
  filesMade: number;
}

const worlds = new WeakMap<World, WorldStorage>();

export function storageOf(host: SimHost): HostStorage {
  const all = worlds.get(host.world) ?? {
    shared: new Map(),
    lastWrites: new LastWrites(),
    hosts: new Map(),
    filesMade: 0,
  };
  worlds.set(host.world, all);
  const storage = all.hosts.get(host) ?? new HostStorage(host, all);
  all.hosts.set(host, storage);
  return storage;
}

export class HostStorage {
  readonly records: SimRecordFiles;
  readonly link: StorageLink;
  readonly hangs: StorageHangs;
  /** What this host alone sees under these paths, without the locks of other hosts. */
  readonly attached: Map<string, SimImage> = new Map();
  /** The QEMUs that were started by hand, of which only the open images are modelled. */
  readonly strayWriters: Set<StrayWriter> = new Set();
  readonly #host: SimHost;
  readonly #world: WorldStorage;
  readonly #local = new Map<string, SimImage>();

  constructor(host: SimHost, world: WorldStorage) {
    this.records = new SimRecordFiles(host);
    this.link = new StorageLink(host.world, SHARED_VOLUME);
    this.hangs = new StorageHangs(host, this.link);
    this.#host = host;
    this.#world = world;
    host.whenCrashed(() => {
      for (const image of this.images) if (image.writer === host.name) image.writer = null;
    });
  }

  /** The same object on every host. */
  get lastWrites(): LastWrites {
    return this.#world.lastWrites;
  }

  /** Every image that this host sees. */
  get images(): readonly SimImage[] {
    return [...this.#local.values(), ...this.#world.shared.values()];
  }

  find(path: string): SimImage | null {
    return this.attached.get(path) ?? this.#volumeOf(path).get(path) ?? null;
  }

  findNewerOverlay(path: string): string | null {
    const disk = this.find(path);
    const isNewer = (image: SimImage): boolean =>
      disk !== null && image.version > 1 && image.covers(disk);
    return [...this.#volumeOf(path).values()].findLast(isNewer)?.path ?? null;
  }

  /** Replaces a file with that path. */
  create(spec: ImageSpec): SimImage {
    this.#world.filesMade += 1;
    const image = new SimImage(spec, `inode ${this.#world.filesMade}`);
    this.#volumeOf(spec.path).set(spec.path, image);
    return image;
  }

  /** Replaces the contents of a file but keeps its identity (inode). */
  rewrite(spec: ImageSpec): SimImage {
    const before = this.find(spec.path) ?? this.create(spec);
    const image = new SimImage(spec, before.identity);
    image.version = before.version + 1;
    this.#volumeOf(spec.path).set(spec.path, image);
    return image;
  }

  /** Creates the disk of a new VM: most blocks hold data, and some are zero. */
  install(path: string, pageCount: number, format: ImageFormat = 'raw'): SimImage {
    const image = this.create({ path, format, pageCount });
    for (let page = 0; page < pageCount; page += 1) {
      if (page % 4 !== 3) image.write(page, 1023, this.#world.filesMade * pageCount + page);
    }
    return image;
  }

  remove(path: string): void {
    this.#volumeOf(path).delete(path);
  }

  /**
   * Discards the blocks that the agent wrote but did not flush. Call it before crashing the host.
   */
  losePower(): void {
    this.records.losePower(this.#host);
    this.strayWriters.clear();
    for (const image of this.images) {
      if (this.#local.has(image.path) || image.writer === this.#host.name) image.loseUnflushed();
    }
  }

  #volumeOf(path: string): Map<string, SimImage> {
    return path.startsWith(SHARED_VOLUME) ? this.#world.shared : this.#local;
  }
}
