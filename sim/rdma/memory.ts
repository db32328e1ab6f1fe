/**
 * A guest's memory as one version number per page. Each guest write stores a version higher than
 * all earlier ones.
 */
import { assert } from '../../src/util/assert.ts';

export class VersionedMemory {
  readonly pageCount: number;
  readonly versions: number[];
  /** True while the guest executes in this memory. */
  isRunning = false;
  /** The time by which the NIC will have placed all the writes that it has accepted. */
  busyUntilUs = 0;
  readonly #dirty = new Set<number>();

  constructor(pageCount: number) {
    this.pageCount = pageCount;
    this.versions = new Array<number>(pageCount).fill(0);
  }

  write(page: number, version: number): void {
    assert(version > this.read(page), 'a guest writes something newer');
    this.versions[page] = version;
    this.#dirty.add(page);
  }

  read(page: number): number {
    return this.versions[page] as number;
  }

  /** Stores a migrated page, from an RDMA write or a TCP copy. The page does not become dirty. */
  place(page: number, version: number): void {
    this.versions[page] = version;
  }

  /** Returns the dirty pages and clears the dirty set, atomically. */
  scan(): number[] {
    const dirty = [...this.#dirty];
    this.#dirty.clear();
    return dirty;
  }

  allPages(): number[] {
    this.#dirty.clear();
    return Array.from({ length: this.pageCount }, (_, page) => page);
  }
}
