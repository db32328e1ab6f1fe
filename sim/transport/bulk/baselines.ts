/**
 * The sender's copies of sent pages, against which it computes deltas; see
 * `native/codec/baselines.h`.
 */
import { mayBase } from '../../../src/native.ts';
import { PAGE_BYTES } from '../../../src/util/pages.ts';
import type { PageRecord } from './frame.ts';

/** A page with more changed words than this is sent in full. */
const CHANGES_MAX = 64;
const WORDS_PER_PAGE = PAGE_BYTES / 4;

interface Baseline {
  seq: number;
  content: number;
  readonly words: Uint32Array;
}

/**
 * A delta is made only against the page's last sent version, and only once the peer has
 * acknowledged that version.
 */
export class SimBaselines {
  readonly #pagesMax: number;
  /** Baselines by page, in the order of their creation. */
  readonly #of = new Map<number, Baseline>();

  constructor(pagesMax: number) {
    this.#pagesMax = pagesMax;
  }

  get bytes(): number {
    return this.#of.size * PAGE_BYTES;
  }

  /** Records `words` as sent in chunk `seq`. Returns a delta, or null if none is possible. */
  advance(
    page: number,
    seq: number,
    ackedSeq: number,
    words: Uint32Array,
    content: number,
  ): PageRecord | null {
    const known = this.#of.get(page);
    if (known === undefined) {
      this.#remember(page, { seq, content, words: words.slice() });
      return null;
    }
    const changes = mayBase(known.seq, ackedSeq) ? changesOf(known.words, words) : null;
    const record =
      changes === null
        ? null
        : ({ kind: 'delta', base: known.content, result: content, changes } as const);
    known.seq = seq;
    known.content = content;
    known.words.set(words);
    return record;
  }

  /** Drops a baseline after the peer refused the page, or the page was sent as a zero page. */
  forget(page: number): void {
    this.#of.delete(page);
  }

  #remember(page: number, baseline: Baseline): void {
    const [oldest] = this.#of.keys();
    if (this.#of.size >= this.#pagesMax && oldest !== undefined) this.#of.delete(oldest);
    this.#of.set(page, baseline);
  }
}

function changesOf(before: Uint32Array, now: Uint32Array): Uint32Array | null {
  const changes: number[] = [];
  for (let at = 0; at < WORDS_PER_PAGE; at += 1) {
    if (before[at] === now[at]) continue;
    if (changes.length === 2 * CHANGES_MAX) return null;
    changes.push(at, now[at] as number);
  }
  return Uint32Array.from(changes);
}
