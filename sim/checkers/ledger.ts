/**
 * Checks that the destination ends up with the last version of every page. An older version never
 * overwrites a newer one, only written pages are acknowledged, a finished round has delivered all
 * that it read, and a page that counts as received after a crash really is there.
 */
import type { ChunkName } from '../transport/bulk/frame.ts';
import type { TransferObserver } from '../transport/bulk/sending.ts';
import { TransferRecords, transferText } from './transfer-records.ts';

interface Transfer {
  /** For each page, the last chunk in which the receiver rejected it. */
  readonly refused: Map<number, number>;
  /** The newest sequence in which each page was read. */
  readonly built: Map<number, number>;
  readonly pagesOf: Map<number, readonly number[]>;
  readonly writtenSeqByPage: Map<number, number>;
}

export class Ledger implements TransferObserver {
  /** The first violation, or null. */
  finding: string | null = null;
  readonly #transfers = new TransferRecords<Transfer>(() => ({
    refused: new Map(),
    built: new Map(),
    pagesOf: new Map(),
    writtenSeqByPage: new Map(),
  }));

  begins(name: ChunkName): void {
    this.#transfers.forget(name);
  }

  /**
   * After an agent crash, a page that the source does not resend must already be identical at the
   * destination, where it is `copy`.
   */
  held(vm: string, page: number, bytes: Uint8Array, copy: Uint8Array | undefined): void {
    if (copy?.every((byte, index) => byte === bytes[index])) return;
    this.finding ??= `page ${page} of ${vm} counts as held, and is not there as it is at the source`;
  }

  built(name: ChunkName, seq: number, pages: readonly number[]): void {
    const transfer = this.#transfers.of(name);
    transfer.pagesOf.set(seq, pages);
    for (const page of pages) transfer.built.set(page, seq);
  }

  /**
   * After an agent crash, a page that the source resends must differ from the destination's copy.
   */
  missing(vm: string, page: number, bytes: Uint8Array, copies: readonly Uint8Array[]): void {
    const [copy, ...others] = copies;
    if (copy === undefined || others.length > 0) return;
    if (!copy.every((byte, index) => byte === bytes[index])) return;
    this.finding ??= `page ${page} of ${vm} counts as missing, and is there as it is at the source`;
  }

  refused(name: ChunkName, seq: number, page: number): void {
    this.#transfers.of(name).refused.set(page, seq);
  }

  onWritten(name: ChunkName, seq: number, page: number): void {
    const { writtenSeqByPage } = this.#transfers.of(name);
    const before = writtenSeqByPage.get(page) ?? 0;
    if (before >= seq)
      this.#recordFinding(name, `page ${page} of chunk ${seq} landed over chunk ${before}`);
    writtenSeqByPage.set(page, seq);
  }

  released(name: ChunkName, seq: number): void {
    const { pagesOf, writtenSeqByPage, refused } = this.#transfers.of(name);
    const missing = (pagesOf.get(seq) ?? []).find(
      (page) => (writtenSeqByPage.get(page) ?? 0) < seq && (refused.get(page) ?? 0) < seq,
    );
    pagesOf.delete(seq);
    if (missing === undefined) return;
    this.#recordFinding(name, `chunk ${seq} was acknowledged and its page ${missing} did not land`);
  }

  batchAcked(name: ChunkName, stillQueued: ReadonlySet<number>): void {
    const { built, writtenSeqByPage } = this.#transfers.of(name);
    for (const [page, seq] of built) {
      if (writtenSeqByPage.get(page) === seq || stillQueued.has(page)) continue;
      const found = `page ${page} landed as of chunk ${writtenSeqByPage.get(page) ?? 'none'}`;
      return this.#recordFinding(name, `${found}, its last version is in chunk ${seq}`);
    }
  }

  #recordFinding(name: ChunkName, what: string): void {
    this.finding ??= `${transferText(name)}: ${what}`;
  }
}
