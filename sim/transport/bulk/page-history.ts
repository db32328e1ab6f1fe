/** The hashes from which a sender finds a page's changed cells; see `native/codec/page_history.h`. */
import { mayBase } from '../../../src/native.ts';

const GRID_SIDE = 16;
const CELL_WORDS = 4;
const ROW_WORDS = GRID_SIDE * CELL_WORDS;
/** A page with more changed cells than this is sent in full. */
const CELLS_MAX = 192;

interface GridHashes {
  readonly rows: Uint32Array;
  readonly columns: Uint32Array;
}

export class SimPageHistory {
  readonly #pagesMax: number;
  readonly #lastSent = new Map<number, GridHashes & { readonly seq: number }>();

  constructor(pagesMax: number) {
    this.#pagesMax = pagesMax;
  }

  /**
   * Records `words` as sent in chunk `seq`. Returns the index and value of each word in the changed
   * cells, or null unless the peer has acknowledged the last sent version and a delta pays.
   */
  advance(page: number, seq: number, ackedSeq: number, words: Uint32Array): Uint32Array | null {
    const last = this.#lastSent.get(page);
    if (last === undefined && this.#lastSent.size >= this.#pagesMax) return null;
    const hashes = hashGrid(words);
    this.#lastSent.set(page, { ...hashes, seq });
    if (last === undefined || !mayBase(last.seq, ackedSeq)) return null;
    const rows = differingIndices(last.rows, hashes.rows);
    const columns = differingIndices(last.columns, hashes.columns);
    if (rows.length * columns.length > CELLS_MAX) return null;
    const cells = rows.flatMap((row) => columns.map((at) => row * ROW_WORDS + at * CELL_WORDS));
    const changes: number[] = [];
    for (const first of cells) {
      for (let at = first; at < first + CELL_WORDS; at += 1) changes.push(at, words[at] as number);
    }
    return Uint32Array.from(changes);
  }

  /** Call when the peer has refused the page, or when it is sent as a zero page. */
  forget(page: number): void {
    this.#lastSent.delete(page);
  }
}

/** Has no key, since no simulated guest searches for collisions. */
function hashGrid(words: Uint32Array): GridHashes {
  const rows = new Uint32Array(GRID_SIDE);
  const columns = new Uint32Array(GRID_SIDE);
  for (let at = 0; at < words.length; at += 1) {
    const term = Math.imul(words[at] as number, 2 * at + 1);
    const row = Math.floor(at / ROW_WORDS);
    const column = Math.floor(at / CELL_WORDS) % GRID_SIDE;
    rows[row] = (rows[row] as number) + term;
    columns[column] = (columns[column] as number) + term;
  }
  return { rows, columns };
}

function differingIndices(before: Uint32Array, after: Uint32Array): number[] {
  return [...after.keys()].filter((index) => before[index] !== after[index]);
}
