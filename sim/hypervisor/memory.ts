/** A guest's memory, with the kernel's dirty bit for each page. */

import { digestKeyBytes, pageKernels } from '../../src/native.ts';
import {
  type DigestKey,
  type DigestRun,
  type Digests,
  PAGE_DIGEST_BYTES,
  PAGE_HASH_BYTES,
  type PageSet,
  type Region,
} from '../../src/ports/memory.ts';
import { compactDigestRun } from '../../src/protocols/migration/digest-runs.ts';
import { assert } from '../../src/util/assert.ts';
import { PAGE_BYTES } from '../../src/util/pages.ts';

const WORDS_PER_PAGE = PAGE_BYTES / 4;

export class SimMemory {
  readonly bytes: Uint8Array;
  readonly words: Uint32Array;
  readonly pageCount: number;
  readonly #written: Uint8Array;

  constructor(pageCount: number) {
    this.pageCount = pageCount;
    this.bytes = new Uint8Array(pageCount * PAGE_BYTES);
    this.words = new Uint32Array(this.bytes.buffer);
    // The first scan reports every page.
    this.#written = new Uint8Array(pageCount).fill(1);
  }

  page(page: number): Uint8Array {
    return this.bytes.subarray(page * PAGE_BYTES, (page + 1) * PAGE_BYTES);
  }

  isZero(page: number): boolean {
    const end = (page + 1) * WORDS_PER_PAGE;
    for (let at = page * WORDS_PER_PAGE; at < end; at += 1) if (this.words[at] !== 0) return false;
    return true;
  }

  /** A write by the guest itself. Only these writes count as dirty. */
  write(page: number, word: number, value: number): void {
    this.words[page * WORDS_PER_PAGE + word] = value;
    this.#written[page] = 1;
  }

  read(page: number, word: number): number {
    return this.words[page * WORDS_PER_PAGE + word] as number;
  }

  /** A write by the agent, which does not count as dirty. */
  writePage(page: number, bytes: Uint8Array | null): void {
    if (bytes === null) this.page(page).fill(0);
    else this.bytes.set(bytes, page * PAGE_BYTES);
  }

  /** Collects the dirty pages and clears their dirty bits, atomically. */
  scan(into: SimPageSet, firstPage = 0, endPage: number = this.pageCount): void {
    for (let page = firstPage; page < endPage; page += 1) {
      if (this.#written[page] === 1) into.add(page);
    }
    this.#written.fill(0, firstPage, endPage);
  }

  /** The pages that were never touched. Only a shared file has any. */
  holes(): SimPageSet {
    return new SimPageSet(this.pageCount);
  }

  /** Marks all pages dirty, as the first scan of a new tracker reports them. */
  restartTracking(): void {
    this.#written.fill(1);
  }

  digest(page: number, key: DigestKey | undefined, into: Uint8Array, at: number): void {
    const digest = pageKernels.digestPage(this.page(page), false, digestKeyBytes(key));
    new DataView(into.buffer, into.byteOffset).setBigUint64(at, digest, true);
  }

  hashes(firstPage: number, pageCount: number): Uint8Array {
    const hashes = new Uint8Array(pageCount * PAGE_HASH_BYTES);
    for (let index = 0; index < pageCount; index += 1) {
      hashOf(this.bytes, (firstPage + index) * PAGE_BYTES, hashes, index * PAGE_HASH_BYTES);
    }
    return hashes;
  }

  digests(firstPage: number, pageCount: number, key?: DigestKey): Uint8Array {
    const digests = new Uint8Array(pageCount * PAGE_DIGEST_BYTES);
    for (let index = 0; index < pageCount; index += 1) {
      this.digest(firstPage + index, key, digests, index * PAGE_DIGEST_BYTES);
    }
    return digests;
  }

  runs(firstPage: number, pageCount: number, key: DigestKey): Digests {
    return runsOf(this.digests(firstPage, pageCount, key));
  }
}

/** Folds every repeat, however short, so that the small VMs of a simulation have runs too. */
export function runsOf(bytes: Uint8Array): Digests {
  const runs: DigestRun[] = [];
  const repeatsAt = (at: number): boolean => {
    for (let index = at; index < at + PAGE_DIGEST_BYTES; index += 1)
      if (bytes[index] !== bytes[index + PAGE_DIGEST_BYTES]) return false;
    return true;
  };
  for (let from = 0, end = 0; from < bytes.length; from = end) {
    const isRepeat = repeatsAt(from);
    while (end < bytes.length && repeatsAt(end) === isRepeat) end += PAGE_DIGEST_BYTES;
    if (isRepeat) end += PAGE_DIGEST_BYTES;
    runs.push(compactDigestRun(bytes.slice(from, end)));
  }
  return runs;
}

/** A cheap substitute for the real keyed hash. No simulated attacker looks for collisions. */
export function hashOf(bytes: Uint8Array, from: number, into: Uint8Array, at: number): void {
  const quarter = PAGE_BYTES / 4;
  const view = new DataView(into.buffer, into.byteOffset + at, PAGE_HASH_BYTES);
  for (let index = 0; index < 4; index += 1) {
    const start = from + index * quarter;
    view.setUint32(
      index * 4,
      pageKernels.crc32c(0, bytes.subarray(start, start + quarter), false),
      true,
    );
  }
}

/** The handle by which a transfer names memory. The pages stay in the model. */
export class SimRegion implements Region {
  readonly pageBytes: number = PAGE_BYTES;
  readonly isLost = false;
  readonly sizeBytes: number;
  readonly memory: SimMemory;
  /** Runs before the memory is read: the guest may have written since. */
  readonly catchUp: () => void;

  constructor(memory: SimMemory, catchUp: () => void = () => {}) {
    this.memory = memory;
    this.sizeBytes = memory.pageCount * PAGE_BYTES;
    this.catchUp = catchUp;
  }

  get isEmpty(): boolean {
    return this.memory.holes().size() === this.memory.pageCount;
  }

  close(): void {}
}

export class SimPageSet implements PageSet {
  readonly pageCount: number;
  readonly pages: Set<number> = new Set();

  constructor(pageCount: number) {
    this.pageCount = pageCount;
  }

  add(page: number): void {
    assert(page >= 0 && page < this.pageCount, `a page of this set, got ${page}`);
    this.pages.add(page);
  }

  size(): number {
    return this.pages.size;
  }

  firstPages(countMax: number): readonly number[] {
    return this.sorted().slice(0, countMax);
  }

  addRange(firstPage: number, pageCount: number): void {
    for (let page = firstPage; page < firstPage + pageCount; page += 1) this.add(page);
  }

  addAll(): void {
    for (let page = 0; page < this.pageCount; page += 1) this.pages.add(page);
  }

  clear(): void {
    this.pages.clear();
  }

  include(other: PageSet): void {
    for (const page of (other as SimPageSet).pages) this.pages.add(page);
  }

  exclude(other: PageSet): void {
    for (const page of (other as SimPageSet).pages) this.pages.delete(page);
  }

  sorted(): number[] {
    return [...this.pages].sort((a, b) => a - b);
  }
}
