/** The image of a simulated QEMU's local disk: pages as in memory, and the file system's state. */
import { SimMemory } from '../memory.ts';

export class SimImage extends SimMemory {
  /** Blocks that an agent wrote and a power loss would take. */
  readonly unflushed: Set<number> = new Set();
  /** An agent has the image open to land blocks. */
  hasWriter = false;

  override land(page: number, bytes: Uint8Array | null): void {
    super.land(page, bytes);
    this.unflushed.add(page);
  }

  flush(): void {
    this.unflushed.clear();
  }

  /** Why no guest may begin to run on this image, after it ran on `before`; null when all is well. */
  flawAfter(before: SimImage): string | null {
    for (let page = 0; page < this.pageCount; page += 1) {
      if (Buffer.compare(this.page(page), before.page(page)) !== 0)
        return `lost a write to block ${page}`;
    }
    if (this.unflushed.size > 0) return `has ${this.unflushed.size} blocks that are not flushed`;
    return this.hasWriter ? 'still has a writer beside the guest' : null;
  }
}
