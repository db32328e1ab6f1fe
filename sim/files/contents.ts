/** The bytes of one simulated file: those that reads see, and those that are on the disk. A crash keeps or loses a page as a whole. */
import type { RandomStream } from '../../src/ports/random.ts';
import { PAGE_BYTES } from '../../src/util/pages.ts';

/** One allocation for each page is slow, and a single page keeps its whole allocation alive. */
const PAGES_PER_ALLOCATION = 16;

/** A missing page reads as zeros. Pages never change, so that both versions can share them. */
type Pages = Map<number, Uint8Array>;

export class Contents {
  size = 0;
  #pages: Pages = new Map();
  #durableSize = 0;
  readonly #durable: Pages = new Map();
  readonly #dirty = new Set<number>();
  /** The smallest size since the last sync. All bytes beyond it were appended. */
  #smallestSize = 0;

  get pageCount(): number {
    return this.#pages.size;
  }

  /** How many pages a write would add. */
  missingPages(position: number, length: number): number {
    let missing = 0;
    for (const { index } of spans(position, length)) if (!this.#pages.has(index)) missing += 1;
    return missing;
  }

  /** Returns how many bytes it has read. */
  read(position: number, into: Uint8Array): number {
    const length = Math.max(0, Math.min(into.length, this.size - position));
    for (const { index, from, to, done } of spans(position, length)) {
      const page = this.#pages.get(index);
      if (page === undefined) into.fill(0, done, done + to - from);
      else into.set(page.subarray(from, to), done);
    }
    return length;
  }

  write(position: number, bytes: Uint8Array): void {
    let spare = new Uint8Array();
    for (const { index, from, to, done } of spans(position, bytes.length)) {
      if (spare.length === 0) {
        const pagesLeft = Math.ceil((from + bytes.length - done) / PAGE_BYTES);
        spare = new Uint8Array(Math.min(pagesLeft, PAGES_PER_ALLOCATION) * PAGE_BYTES);
      }
      const page = spare.subarray(0, PAGE_BYTES);
      spare = spare.subarray(PAGE_BYTES);
      if (to - from < PAGE_BYTES) page.set(this.#pages.get(index) ?? []);
      page.set(bytes.subarray(done, done + to - from), from);
      this.#pages.set(index, page);
      this.#dirty.add(index);
    }
    this.size = Math.max(this.size, position + bytes.length);
  }

  truncate(size: number): void {
    if (size < this.size) cut(this.#pages, size);
    for (const index of this.#dirty) if (!this.#pages.has(index)) this.#dirty.delete(index);
    this.size = size;
    this.#smallestSize = Math.min(this.#smallestSize, size);
  }

  sync(): void {
    this.#store(this.#dirty, this.size);
  }

  /** As in Linux, the pages now count as clean, so not even a later sync writes them. */
  failSync(): void {
    this.#dirty.clear();
  }

  /** Keeps none, a part or all of what was not synced. */
  crash(chance: RandomStream): void {
    const isResized = this.#smallestSize < Math.max(this.size, this.#durableSize);
    if (this.#dirty.size > 0 || isResized) {
      const outcome = (['none', 'part', 'part', 'all'] as const)[chance.below(4)];
      if (outcome === 'all') this.sync();
      if (outcome === 'part') this.#storePart(chance);
    }
    this.#pages = new Map(this.#durable);
    this.#dirty.clear();
    this.size = this.#durableSize;
    this.#smallestSize = this.size;
  }

  /** Overwritten pages reach the disk in any order, but a file grows only over written data. */
  #storePart(chance: RandomStream): void {
    const first = Math.floor(this.#smallestSize / PAGE_BYTES);
    const end = first + chance.below(Math.max(1, Math.ceil(this.size / PAGE_BYTES) - first));
    const size = Math.max(this.#smallestSize, end * PAGE_BYTES);
    const survives = (index: number): boolean =>
      index * PAGE_BYTES < size && ((index >= first && index < end) || chance.below(2) === 1);
    this.#store([...this.#dirty].filter(survives), size);
    cut(this.#durable, size);
  }

  #store(indices: Iterable<number>, size: number): void {
    if (this.#smallestSize < this.#durableSize) cut(this.#durable, this.#smallestSize);
    for (const index of indices) this.#durable.set(index, this.#pages.get(index) as Uint8Array);
    this.#dirty.clear();
    this.#durableSize = size;
    this.#smallestSize = size;
  }
}

/** Splits a range by pages. `from` and `to` lie within the page, and `done` bytes came before. */
function* spans(
  position: number,
  length: number,
): Generator<{ index: number; from: number; to: number; done: number }> {
  for (let done = 0; done < length; ) {
    const from = (position + done) % PAGE_BYTES;
    const to = Math.min(PAGE_BYTES, from + length - done);
    yield { index: Math.floor((position + done) / PAGE_BYTES), from, to, done };
    done += to - from;
  }
}

/** Drops all bytes from `size` on, so that they read as zeros if the file grows again. */
function cut(pages: Pages, size: number): void {
  for (const [index, page] of pages) {
    const keptBytes = size - index * PAGE_BYTES;
    if (keptBytes <= 0) pages.delete(index);
    else if (keptBytes < PAGE_BYTES) pages.set(index, page.slice().fill(0, keptBytes));
  }
}
