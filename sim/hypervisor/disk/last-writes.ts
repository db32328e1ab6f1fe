/**
 * The expected contents of each VM's disks: every guest write, regardless of the host or file that
 * received it.
 */
import { SimMemory } from '../memory.ts';
import type { SimImage } from './image.ts';

export class LastWrites {
  /** Keyed by VM, and then by drive. A disk is added at its first write. */
  readonly #disks = new Map<string, Map<string, SimMemory>>();
  #count = 0;

  /** Writes a value that no other write has, so that a stale image never equals the current one. */
  write(vm: string, drive: string, image: SimImage, page: number, word: number): void {
    this.#count += 1;
    this.#expected(vm, drive, image).write(page, word, this.#count);
    image.write(page, word, this.#count);
  }

  /** The first block in which `image` lacks a write of the VM. Null when the image is current. */
  firstStaleBlock(vm: string, drive: string, image: SimImage): number | null {
    const expected = this.#disks.get(vm)?.get(drive);
    if (expected === undefined) return null;
    if (expected.pageCount !== image.pageCount) return 0;
    for (let page = 0; page < image.pageCount; page += 1) {
      if (Buffer.compare(image.page(page), expected.page(page)) !== 0) return page;
    }
    return null;
  }

  /** Discards the VM's expected contents, so the next image that it writes counts as current. */
  forget(vm: string): void {
    this.#disks.delete(vm);
  }

  #expected(vm: string, drive: string, image: SimImage): SimMemory {
    const drives = this.#disks.get(vm) ?? new Map<string, SimMemory>();
    this.#disks.set(vm, drives);
    let expected = drives.get(drive);
    if (expected === undefined) {
      expected = new SimMemory(image.pageCount);
      expected.bytes.set(image.bytes);
      drives.set(drive, expected);
    }
    return expected;
  }
}
