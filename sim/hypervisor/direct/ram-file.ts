/** A QEMU's RAM as a shared file: sparse, and written by disks past the page tables. */
import { PAGE_BYTES, SimMemory, SimPageSet } from '../memory.ts';

export class SimRamFile extends SimMemory {
  /** The pages of finished reads. QEMU's own dirty log has them, and an outside tracker does not. */
  readonly readPages: Set<number> = new Set();
  readonly #touched = new Uint8Array(this.pageCount);
  #reading: { readonly page: number; readonly value: number } | null = null;

  override write(page: number, word: number, value: number): void {
    super.write(page, word, value);
    this.#touched[page] = 1;
  }

  override land(page: number, bytes: Uint8Array | null): void {
    super.land(page, bytes);
    this.#touched[page] = 1;
  }

  /** Begins a disk's read into `page`, after the previous read landed. A scan sees only the pinning of the page. */
  beginRead(page: number, value: number): void {
    this.drain();
    this.write(page, 0, this.read(page, 0));
    this.#reading = { page, value };
  }

  /** Lands the read that is under way. */
  drain(): void {
    if (this.#reading === null) return;
    this.words[(this.#reading.page * PAGE_BYTES) / 4] = this.#reading.value;
    this.readPages.add(this.#reading.page);
    this.#reading = null;
  }

  holes(): SimPageSet {
    const holes = new SimPageSet(this.pageCount);
    for (const [page, touched] of this.#touched.entries()) if (touched === 0) holes.add(page);
    return holes;
  }
}
