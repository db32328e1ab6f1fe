/**
 * Reads received pages back from the destination's RAM, and compares them with the digests that
 * were recorded as they were written. It keeps up with the transfer, so that little is left to read
 * while the VM is paused.
 */
import type { PageSet } from '../../ports/memory.ts';
import type { PageOperations } from '../../ports/memory-process.ts';
import type { PageReceiver } from '../../ports/transport.ts';
import { type Completion, type DwcpError, failed, succeeded } from '../../util/errors.ts';
import { attempt } from '../../util/steps.ts';

const READ_INTERVAL_MS = 20;
/** Otherwise a VM that keeps a fast link busy for long would never have its quiet pages read again. */
const SWEPT_SHARE_MIN = 0.25;

export interface ReadBackOptions {
  readonly host: Pick<PageOperations, 'after' | 'createPageSet'>;
  readonly receiver: Pick<PageReceiver, 'takeWrittenChunks'>;
  readonly pageCount: number;
  readonly removeIntactPages: (pages: PageSet, done: Completion<void>) => void;
  /**
   * A turn with fewer new pages than this makes up the number by sweeping round the RAM again. The
   * sweep rests once it has read all RAM since the last page arrived. Default 0.
   */
  readonly pagesPerTurn?: number;
}

export class RamReadBack {
  readonly #options: ReadBackOptions;
  /** They differed when they were read. That is damage, unless they were being written. */
  readonly #changedPages: PageSet;
  /** Like those, but found by the caller. */
  readonly #suspectPages: PageSet;
  #nextSweptPage = 0;
  /** What the sweep has left to read before it rests. */
  #unsweptPageCount = 0;
  #failure: DwcpError | null = null;
  #isReading = false;
  #isStopped = false;
  #afterRead: (() => void) | null = null;

  constructor(options: ReadBackOptions) {
    this.#options = options;
    this.#changedPages = options.host.createPageSet(options.pageCount);
    this.#suspectPages = options.host.createPageSet(options.pageCount);
    this.#readLater();
  }

  /** These pages count as damaged unless they are written again. */
  suspect(firstPage: number, pageCount: number): void {
    this.#suspectPages.addRange(firstPage, pageCount);
  }

  /**
   * Reads what is left, or all pages, once the last one is written. Completes with the pages that
   * have changed, and with the suspects that remain.
   */
  finish(
    scope: 'rest' | 'all',
    done: Completion<{ readonly changed: PageSet; readonly suspects: PageSet }>,
  ): void {
    this.stop();
    if (this.#isReading) {
      this.#afterRead = () => this.finish(scope, done);
      return;
    }
    const addAll = (pages: PageSet) => {
      if (scope === 'all') pages.addRange(0, this.#options.pageCount);
    };
    this.#read(addAll, () => {
      if (this.#failure !== null) return done(failed(this.#failure));
      done(succeeded({ changed: this.#changedPages, suspects: this.#suspectPages }));
    });
  }

  stop(): void {
    this.#isStopped = true;
  }

  #readLater(): void {
    this.#options.host.after(READ_INTERVAL_MS, () => {
      if (this.#isStopped || this.#failure !== null) return;
      this.#read(
        (pages) => this.#addSweptPages(pages),
        () => (this.#afterRead ?? (() => this.#readLater()))(),
      );
    });
  }

  /** New pages go first, because a link that brings many of them needs the processor itself. */
  #addSweptPages(pages: PageSet): void {
    const { pageCount, pagesPerTurn = 0 } = this.#options;
    const firstPage = this.#nextSweptPage;
    const countMin = Math.ceil(pagesPerTurn * SWEPT_SHARE_MIN);
    const spareCount = Math.max(countMin, pagesPerTurn - pages.size());
    const count = Math.min(spareCount, pageCount - firstPage, this.#unsweptPageCount);
    this.#unsweptPageCount -= count;
    this.#nextSweptPage = (firstPage + count) % pageCount;
    pages.addRange(firstPage, count);
  }

  /** Reads the newly written pages and those that `addMore` adds. A failure is kept for `finish`. */
  #read(addMore: (pages: PageSet) => void, then: () => void): void {
    const taken = attempt(() => this.#takeWrittenPages());
    if (!taken.ok) {
      this.#failure ??= taken.error;
      return then();
    }
    const pages = taken.value;
    addMore(pages);
    if (pages.size() === 0) return then();
    this.#isReading = true;
    this.#options.removeIntactPages(pages, (read) => {
      this.#isReading = false;
      if (read.ok) this.#changedPages.include(pages);
      else this.#failure ??= read.error;
      then();
    });
  }

  #takeWrittenPages(): PageSet {
    const { host, receiver, pageCount } = this.#options;
    const written = host.createPageSet(pageCount);
    receiver.takeWrittenChunks(written);
    if (written.size() > 0) this.#unsweptPageCount = pageCount;
    this.#changedPages.exclude(written);
    this.#suspectPages.exclude(written);
    return written;
  }
}
