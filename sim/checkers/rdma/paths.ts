/**
 * An RDMA write bypasses the receiver's checks. So this checks that no such write arrives after its
 * page was sent again, in a later chunk or as a copy.
 */
import type { Chunk } from '../../rdma/queue-pair.ts';

export class RdmaPaths {
  finding: string | null = null;
  /** The last departure, by session and page. */
  readonly #last = new Map<string, { readonly seq: number; readonly isZeroCopy: boolean }>();

  posted(session: number, { seq, pages }: Chunk, isZeroCopy: boolean): void {
    for (const page of pages) this.#last.set(`${session} ${page}`, { seq, isZeroCopy });
  }

  placed(session: number, page: number, seq: number): void {
    const last = this.#last.get(`${session} ${page}`);
    if (last === undefined || (last.isZeroCopy && last.seq === seq)) return;
    const other = last.seq === seq ? 'its own copy' : `chunk ${last.seq}`;
    this.finding ??= `session ${session}: page ${page} of chunk ${seq} came after ${other} had left`;
  }
}
