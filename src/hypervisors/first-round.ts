/**
 * Splits the first pre-copy round into slices, and starts to track each one only shortly before it
 * is sent. Until then the guest writes to it without page faults, and those writes need no second
 * copy. That nearly halves both the faults and the second round.
 */
import type { PageSet } from '../ports/memory.ts';

export interface SlicedMemory {
  readonly createPageSet: () => PageSet;
  readonly trackNextSlice: (into: PageSet) => void;
  /** Lists the pages that need not be sent, because they are holes at both ends. Null if none. */
  readonly skippable: () => PageSet | null;
  readonly nowUs: () => number;
}

export interface Slice {
  readonly pages: PageSet;
  readonly skippedPages: number;
}

export class FirstRound {
  readonly #memory: SlicedMemory;
  readonly #untracked: PageSet;
  #skippable: PageSet | null;
  /** When the tracking of each slice began. */
  readonly #trackedAtUs: number[] = [];

  constructor(memory: SlicedMemory) {
    this.#memory = memory;
    this.#skippable = memory.skippable();
    this.#untracked = memory.createPageSet();
    this.#untracked.addAll();
    if (this.#skippable !== null) this.#untracked.exclude(this.#skippable);
  }

  /** An estimate of the pages that later slices will have to send. */
  get remainingPages(): number {
    return this.#untracked.size();
  }

  /** For how long the average page has been tracked. */
  get trackedUs(): number {
    const sumUs = this.#trackedAtUs.reduce((sum, atUs) => sum + atUs, 0);
    return this.#memory.nowUs() - sumUs / this.#trackedAtUs.length;
  }

  /** Null after the last slice. */
  next(): Slice | null {
    const pages = this.#memory.createPageSet();
    this.#memory.trackNextSlice(pages);
    const pageCount = pages.size();
    if (pageCount === 0) return null;
    this.#trackedAtUs.push(this.#memory.nowUs());
    this.#untracked.exclude(pages);
    // The guest may have filled a hole unnoticed, so only a list made from now on can be trusted.
    // Listing is slow for a large VM, and pointless for a slice that had no holes before.
    if (this.#hadHoles(pages)) {
      this.#skippable = this.#memory.skippable();
      if (this.#skippable !== null) pages.exclude(this.#skippable);
    }
    return { pages, skippedPages: pageCount - pages.size() };
  }

  #hadHoles(pages: PageSet): boolean {
    if (this.#skippable === null) return false;
    const withData = this.#memory.createPageSet();
    withData.include(pages);
    withData.exclude(this.#skippable);
    return withData.size() < pages.size();
  }
}
