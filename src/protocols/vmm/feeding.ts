/**
 * Decides when the pages that have arrived in the destination's staging buffer are written (fed) to
 * the destination QEMU. A page is fed only after a whole round without a change, so that QEMU does
 * not load hot pages repeatedly. The first round sends no page twice, so its pages are fed as they
 * arrive; otherwise the link would wait for QEMU afterwards. When the stream's RAM section ends,
 * all remaining pages are fed.
 *
 * A VM has millions of pages, so they are handled as whole sets, never one by one.
 */
import type { PageSet } from '../../ports/memory.ts';

/**
 * The pages to write to the destination QEMU now. The sets are reused, and are valid only until the
 * next call to a method of `Feeding`.
 */
export interface PagesToFeed {
  readonly pages: PageSet;
  /** Pages to write as zeros, without reading them from the staging buffer. */
  readonly zeros: PageSet;
}

export class Feeding {
  /**
   * Pages that were never received. The source skips zero pages in the first pre-copy round, so
   * after that round these are known to be zeros.
   */
  readonly #absent: PageSet;
  #zeros: 'coming' | 'due' | 'given' = 'coming';
  #isLost = false;
  /**
   * Received pages that QEMU has not been given yet, by age: `#fresh` arrived since the last call
   * of `looked`, `#recent` between the last two calls, and `#still` earlier.
   */
  #fresh: PageSet;
  #recent: PageSet;
  #still: PageSet;
  /** The pages most recently returned for writing to QEMU. `#none` is always empty. */
  #given: PageSet;
  readonly #none: PageSet;

  /** `createSet` must return an empty page set that covers the whole staging buffer. */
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
   * Picks the received pages to write to the destination QEMU now: those that have not changed
   * since the previous call. The caller runs this on a timer during the first pre-copy round.
   * Returns null while QEMU is gone or is still loading earlier pages (`isFeeding`).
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

  /**
   * Returns all pages that QEMU has not been given yet. Call it only when no more pages will
   * arrive.
   */
  ramEnded(): PagesToFeed {
    this.#zerosAreKnown();
    for (const set of [this.#recent, this.#fresh]) {
      this.#still.include(set);
      set.clear();
    }
    return this.#give();
  }

  /**
   * Call when the destination QEMU has died. Every received page must then be written again, to its
   * replacement.
   */
  lost(): void {
    this.#isLost = true;
    this.#still.addAll();
    for (const set of [this.#absent, this.#recent, this.#fresh]) this.#still.exclude(set);
    if (this.#zeros === 'given') this.#zeros = 'due';
  }

  /**
   * Call when a replacement QEMU is ready, so that all received pages are written to it. Calling
   * `lost` first is optional.
   */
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
