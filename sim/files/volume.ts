/**
 * What one host has stored: its space, its disk's faults, and what a crash leaves. It shares those
 * faults with the node's data directory, but neither names nor space.
 */
import { constants } from 'node:fs';
import { PAGE_BYTES } from '../../src/util/pages.ts';
import type { SimHost } from '../world/world.ts';
import { Errno } from './errors.ts';
import { type Entry, Inode, Tree } from './tree.ts';

export const DISK_BYTES: number = 2 ** 30;
/** By default, Linux starts to write dirty data after this long. */
const WRITE_BACK_US = 30_000_000;
const FILE_BYTES_MAX = 2 ** 44;

export class Volume {
  readonly tree: Tree;
  readonly #host: SimHost;
  readonly #openInodes: () => Iterable<Inode>;
  #lastIno = 1;
  /** Too high after a removal, until space runs out and the pages are counted again. */
  #usedPages = 0;
  #isUsedByTest = false;

  constructor(host: SimHost, openInodes: () => Iterable<Inode>) {
    this.#host = host;
    this.#openInodes = openInodes;
    this.tree = new Tree(new Inode(1, constants.S_IFDIR | 0o755, host.clock.wallMs()));
  }

  get isUsedByTest(): boolean {
    return this.#isUsedByTest;
  }

  /** Runs `work` for the test and not for the host: no fault hits it, and no crash undoes it. */
  forTest<T>(work: () => T): T {
    this.#isUsedByTest = true;
    try {
      return work();
    } finally {
      this.#isUsedByTest = false;
    }
  }

  create({ parent, name }: Entry, mode: number): Inode {
    // An empty file needs no block, so a full disk usually still creates it.
    if ((mode & constants.S_IFDIR) !== 0) this.#refuseIfFull();
    this.#allocate(1);
    this.#lastIno += 1;
    const inode = new Inode(this.#lastIno, mode, this.#host.clock.wallMs());
    this.change([{ parent, name, inode }]);
    return inode;
  }

  change(entries: readonly Entry[]): void {
    this.tree.change(entries, this.#host.world.nowUs);
    for (const { parent } of entries) this.#touch(parent);
  }

  write(inode: Inode, position: number, bytes: Uint8Array): void {
    if (position + bytes.length > FILE_BYTES_MAX) throw new Errno('EFBIG');
    this.#refuseIfFull();
    this.#allocate(inode.contents.missingPages(position, bytes.length));
    this.#makeDirty(inode);
    inode.contents.write(position, bytes);
    this.#touch(inode);
  }

  truncate(inode: Inode, size: number): void {
    if (size > FILE_BYTES_MAX) throw new Errno('EFBIG');
    this.#makeDirty(inode);
    inode.contents.truncate(size);
    this.#touch(inode);
  }

  /** As on ext4, this also commits every earlier change of a directory. */
  sync(inode: Inode): void {
    const { contents } = inode;
    this.#writeBackIfDue(inode);
    inode.dirtySinceUs = null;
    if (this.#host.disk.fsyncFails > 0 && !this.#isUsedByTest) {
      contents.failSync();
      throw new Errno('EIO');
    }
    contents.sync();
    this.tree.commit();
  }

  #writeBackAll(): void {
    for (const inode of this.#inodes()) store(inode);
    this.tree.commit();
  }

  crash(): void {
    const chance = this.#host.random('files/crash');
    this.tree.crash(chance, this.#host.world.nowUs - WRITE_BACK_US);
    for (const inode of this.tree.inodes()) {
      this.#writeBackIfDue(inode);
      inode.contents.crash(chance);
      inode.dirtySinceUs = null;
    }
  }

  freeBytes(): number {
    return this.#host.disk.full > 0 ? 0 : DISK_BYTES - this.#countPages() * PAGE_BYTES;
  }

  #makeDirty(inode: Inode): void {
    this.#writeBackIfDue(inode);
    inode.dirtySinceUs ??= this.#host.world.nowUs;
  }

  /** Catches up on the kernel's periodic work, so that it needs no events. */
  #writeBackIfDue(inode: Inode): void {
    const { nowUs } = this.#host.world;
    if (nowUs - (inode.dirtySinceUs ?? nowUs) >= WRITE_BACK_US) store(inode);
  }

  #touch(inode: Inode): void {
    inode.mtimeMs = this.#host.clock.wallMs();
    inode.ctimeMs = inode.mtimeMs;
    if (this.#isUsedByTest) this.sync(inode);
  }

  #refuseIfFull(): void {
    if (this.#host.disk.full > 0 && !this.#isUsedByTest) throw new Errno('ENOSPC');
  }

  #allocate(pages: number): void {
    const fits = (): boolean => (this.#usedPages + pages) * PAGE_BYTES <= DISK_BYTES;
    if (!fits()) {
      // Removed data takes up memory for as long as a crash could bring it back.
      this.#writeBackAll();
      this.#usedPages = this.#countPages();
    }
    if (!fits()) throw new Errno('ENOSPC');
    this.#usedPages += pages;
  }

  /** Each inode counts as a page, which bounds the number of empty files. */
  #countPages(): number {
    return [...this.#inodes()].reduce((sum, { contents }) => sum + 1 + contents.pageCount, 0);
  }

  #inodes(): Set<Inode> {
    return new Set([...this.tree.inodes(), ...this.#openInodes()]);
  }
}

function store(inode: Inode): void {
  inode.contents.sync();
  inode.dirtySinceUs = null;
}
