/**
 * Splits the first pre-copy round into slices, and starts to track each one only shortly before it
 * is sent. Until then the guest writes to it without page faults, and those writes need no second
 * copy. That nearly halves both the faults and the second round.
 */
import type { PageSet, TrackedSlice } from '../../ports/memory.ts';
import type { PageOperations } from '../../ports/memory-process.ts';
import { type Completion, succeeded } from '../../util/errors.ts';

export interface SliceTrackedMemory {
  readonly host: Pick<PageOperations, 'createPageSet' | 'nowUs'>;
  readonly pageCount: number;
  readonly trackNextSlice: (into: PageSet, done: Completion<TrackedSlice>) => void;
}

/** Removes pages from a slice. */
type SliceFilter = (pages: PageSet, done: Completion<void>) => void;

export class FirstRoundSlices {
  readonly #memory: SliceTrackedMemory;
  /** When the tracking of each slice began. */
  readonly #sliceTrackingStartsUs: number[] = [];
  #remainingPages: number;
  #skippedPages = 0;
  #isPreparingSlice = false;
  #filter: SliceFilter = (_pages, done) => done(succeeded(undefined));

  constructor(memory: SliceTrackedMemory) {
    this.#memory = memory;
    this.#remainingPages = memory.pageCount;
  }

  /** An estimate of the pages that later slices will have to send. */
  get remainingPages(): number {
    return this.#remainingPages;
  }

  /** The pages that were not sent, because they are holes at both ends. */
  get skippedPages(): number {
    return this.#skippedPages;
  }

  /** For how long the average page has been tracked. */
  get meanTrackingAgeUs(): number {
    const sumUs = this.#sliceTrackingStartsUs.reduce((sum, atUs) => sum + atUs, 0);
    return this.#memory.host.nowUs() - sumUs / this.#sliceTrackingStartsUs.length;
  }

  /** False after the last slice, and while `next` has not completed. */
  get canPrepareNextSlice(): boolean {
    return this.#remainingPages > 0 && !this.#isPreparingSlice;
  }

  /** Applies to every slice from the next on. */
  filterWith(filter: SliceFilter): void {
    this.#filter = filter;
  }

  /** Starts to track one more slice, or all the rest. */
  next(extent: 'one' | 'rest', done: Completion<PageSet>): void {
    const { host, pageCount } = this.#memory;
    const pages = host.createPageSet(pageCount);
    const onPrepared: Completion<void> = (outcome) => {
      this.#isPreparingSlice = false;
      done(outcome.ok ? succeeded(pages) : outcome);
    };
    this.#isPreparingSlice = true;
    this.#track(pages, extent, onPrepared);
  }

  #track(pages: PageSet, extent: 'one' | 'rest', done: Completion<void>): void {
    const { host, trackNextSlice } = this.#memory;
    trackNextSlice(pages, (slice) => {
      if (!slice.ok) return done(slice);
      this.#sliceTrackingStartsUs.push(host.nowUs());
      this.#remainingPages = slice.value.pagesLeft;
      this.#skippedPages += slice.value.skippedPages;
      if (extent === 'rest' && this.#remainingPages > 0) return this.#track(pages, extent, done);
      this.#filter(pages, done);
    });
  }
}
