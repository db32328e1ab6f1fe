/**
 * Decides which pages of the staging buffer are fed to the destination QEMU, and when. A page is
 * fed only after a whole round without a change, so that QEMU does not load hot pages repeatedly.
 * The first round sends no page twice, so its pages are fed as they arrive; otherwise the link
 * would wait for QEMU afterwards. When the stream's RAM section ends, all remaining pages are fed.
 *
 * A VM has millions of pages, so they are handled as whole sets, never one by one.
 */
import type { PageSet } from '../../ports/memory.ts';

/** The sets are valid until the next call of `Feeding`. */
export interface PagesToFeed {
  readonly pages: PageSet;
  /** Pages to feed as zeros, without reading staging. */
  readonly zeros: PageSet;
}

export class Feeding {
  /** Pages that were never received. Once a round has ended, they are known to be zeros. */
  readonly #absent: PageSet;
  #zeros: 'coming' | 'due' | 'given' = 'coming';
  #isLost = false;
  /**
   * Unfed pages by age: received since the last check, in the interval before that, and earlier.
   */
  #fresh: PageSet;
  #recent: PageSet;
  #still: PageSet;
  /** The set that the last call returned, and an empty set. */
  #given: PageSet;
  readonly #none: PageSet;

  /** `createSet` returns an empty set over the pages of staging. */
  constructor(createSet: () => PageSet) {
    this.#absent = createSet();
    this.#absent.addAll();
    [this.#fresh, this.#recent, this.#still] = [createSet(), createSet(), createSet()];
    [this.#given, this.#none] = [createSet(), createSet()];
  }

  landed(pages: PageSet): void {
    for (const set of [this.#absent, this.#recent, this.#still]) set.exclude(pages);
    this.#fresh.include(pages);
  }

  /**
   * The periodic check during the first round. Returns the pages received before the previous
   * check; null while QEMU is busy or gone.
   */
  looked(isFeeding: boolean): PagesToFeed | null {
    this.#still.include(this.#recent);
    this.#recent.clear();
    [this.#fresh, this.#recent] = [this.#recent, this.#fresh];
    return isFeeding || this.#isLost ? null : this.#give();
  }

  roundEnded(isFeeding: boolean): PagesToFeed | null {
    this.#zerosAreKnown();
    return this.looked(isFeeding);
  }

  /** Returns all unfed pages. Precondition: no more pages will arrive. */
  ramEnded(): PagesToFeed {
    this.#zerosAreKnown();
    for (const set of [this.#recent, this.#fresh]) {
      this.#still.include(set);
      set.clear();
    }
    return this.#give();
  }

  /** QEMU is gone, so every page must be fed again. */
  lost(): void {
    this.#isLost = true;
    this.#still.addAll();
    for (const set of [this.#absent, this.#recent, this.#fresh]) this.#still.exclude(set);
    if (this.#zeros === 'given') this.#zeros = 'due';
  }

  /** A new, empty QEMU waits. Calling `lost` first is optional. */
  replaced(): void {
    this.lost();
    this.#isLost = false;
  }

  /**
   * The pages that QEMU has yet to load. A zero page counts in full, because QEMU reads it, which
   * allocates it in shared RAM.
   */
  unfedPages(): number {
    const pages = this.#still.size() + this.#recent.size() + this.#fresh.size();
    return pages + (this.#zeros === 'given' ? 0 : this.#absent.size());
  }

  #zerosAreKnown(): void {
    if (this.#zeros === 'coming') this.#zeros = 'due';
  }

  #give(): PagesToFeed {
    const zeros = this.#zeros === 'due' ? this.#absent : this.#none;
    if (this.#zeros === 'due') this.#zeros = 'given';
    [this.#given, this.#still] = [this.#still, this.#given];
    this.#still.clear();
    return { pages: this.#given, zeros };
  }
}
