/**
 * Checks that each page of a chunk is written to the destination at most once, with exactly the
 * bytes that the source read for that chunk. This holds for every encoding: raw, zero page, content
 * reference or delta.
 */
import type { ChunkName } from '../transport/bulk/frame.ts';
import type { TransferObserver } from '../transport/bulk/sending.ts';
import type { Finding } from '../world/violation.ts';
import { TransferNotes, transferText } from './transfer-notes.ts';

/** The expected pages of a chunk in flight. A page is removed once it is written or rejected. */
type Chunk = Map<number, number>;

export class Landings implements TransferObserver {
  readonly #transfers = new TransferNotes(() => new Map<number, Chunk>());
  #finding: Finding | null = null;

  begins(name: ChunkName): void {
    this.#transfers.forget(name);
  }

  built(name: ChunkName, seq: number, pages: readonly number[], contents: readonly number[]): void {
    const chunk = new Map(pages.map((page, index) => [page, contents[index] as number]));
    this.#transfers.of(name).set(seq, chunk);
  }

  landed(name: ChunkName, seq: number, page: number, content: number): void {
    const sent = this.#taken(name, seq, page);
    if (sent === undefined) return this.#found(name, `page ${page} of chunk ${seq} landed again`);
    if (sent === content) return;
    this.#found(name, `page ${page} of chunk ${seq} landed as another one than was read`);
  }

  refused(name: ChunkName, seq: number, page: number): void {
    if (this.#taken(name, seq, page) !== undefined) return;
    this.#found(name, `page ${page} of chunk ${seq} was refused after it had landed`);
  }

  released(name: ChunkName, seq: number): void {
    this.#transfers.of(name).delete(seq);
  }

  batchAcked(): void {}

  look(): Finding | null {
    return this.#finding;
  }

  #taken(name: ChunkName, seq: number, page: number): number | undefined {
    const chunk = this.#transfers.of(name).get(seq);
    const sent = chunk?.get(page);
    chunk?.delete(page);
    return sent;
  }

  #found(name: ChunkName, what: string): void {
    this.#finding ??= { message: `${transferText(name)}: ${what}` };
  }
}
