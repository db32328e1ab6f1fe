/**
 * Checks that each page of a chunk is written to the destination at most once, with exactly the
 * bytes that the source read for that chunk. This holds for every encoding: raw, zero page, content
 * reference or delta.
 */
import type { ChunkName } from '../transport/bulk/frame.ts';
import type { TransferObserver } from '../transport/bulk/sending.ts';
import type { Finding } from '../world/violation.ts';
import { TransferRecords, transferText } from './transfer-records.ts';

/** The expected pages of a chunk in flight. A page is removed once it is written or rejected. */
type Chunk = Map<number, number>;

export class PageWriteChecker implements TransferObserver {
  readonly #transfers = new TransferRecords(() => new Map<number, Chunk>());
  #finding: Finding | null = null;

  begins(name: ChunkName): void {
    this.#transfers.forget(name);
  }

  built(name: ChunkName, seq: number, pages: readonly number[], contents: readonly number[]): void {
    const chunk = new Map(pages.map((page, index) => [page, contents[index] as number]));
    this.#transfers.of(name).set(seq, chunk);
  }

  onWritten(name: ChunkName, seq: number, page: number, content: number): void {
    const sent = this.#sentContentOf(name, seq, page);
    if (sent === undefined)
      return this.#recordFinding(name, `page ${page} of chunk ${seq} landed again`);
    if (sent === content) return;
    this.#recordFinding(name, `page ${page} of chunk ${seq} landed as another one than was read`);
  }

  refused(name: ChunkName, seq: number, page: number): void {
    if (this.#sentContentOf(name, seq, page) !== undefined) return;
    this.#recordFinding(name, `page ${page} of chunk ${seq} was refused after it had landed`);
  }

  released(name: ChunkName, seq: number): void {
    this.#transfers.of(name).delete(seq);
  }

  batchAcked(): void {}

  check(): Finding | null {
    return this.#finding;
  }

  #sentContentOf(name: ChunkName, seq: number, page: number): number | undefined {
    const chunk = this.#transfers.of(name).get(seq);
    const sent = chunk?.get(page);
    chunk?.delete(page);
    return sent;
  }

  #recordFinding(name: ChunkName, what: string): void {
    this.#finding ??= { message: `${transferText(name)}: ${what}` };
  }
}
