/**
 * A QEMU's RAM as a sparse shared file. Disk reads write to it by DMA, bypassing the page tables.
 */

import { PAGE_BYTES } from '../../../src/util/pages.ts';
import { SimMemory, SimPageSet } from '../memory.ts';

export class SimRamFile extends SimMemory {
  /** The pages that QEMU's dirty log has, but dwcp's tracker does not. */
  readonly untrackedPages: Set<number> = new Set();
  readonly #touched = new Uint8Array(this.pageCount);
  #reading: { readonly page: number; readonly value: number } | null = null;

  override write(page: number, word: number, value: number): void {
    super.write(page, word, value);
    this.#touched[page] = 1;
  }

  override writePage(page: number, bytes: Uint8Array | null): void {
    super.writePage(page, bytes);
    this.#touched[page] = 1;
  }

  /**
   * Finishes the previous disk read and starts one into `page`. A dirty scan sees the page being
   * pinned now, but not the later DMA write.
   */
  beginRead(page: number, value: number): void {
    this.drain();
    this.write(page, 0, this.read(page, 0));
    this.#reading = { page, value };
  }

  /** Finishes the pending disk read by writing its data to the page. */
  drain(): void {
    if (this.#reading === null) return;
    this.writeUntracked(this.#reading.page, this.#reading.value);
    this.#reading = null;
  }

  /** A write by physical address: a disk's DMA, or the processor's for a nested guest. */
  writeUntracked(page: number, value: number): void {
    this.words[(page * PAGE_BYTES) / 4] = value;
    this.#touched[page] = 1;
    this.untrackedPages.add(page);
  }

  override holes(): SimPageSet {
    const holes = new SimPageSet(this.pageCount);
    for (const [page, touched] of this.#touched.entries()) if (touched === 0) holes.add(page);
    return holes;
  }
}
