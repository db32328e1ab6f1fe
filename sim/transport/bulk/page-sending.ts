/** Sends a region's pages, each in its cheapest form. */

import { PageBatches } from '../../../src/native.ts';
import type { PageSet } from '../../../src/ports/memory.ts';
import type {
  PageSendCounters,
  PageSender,
  PageSendOptions,
  SendEvent,
} from '../../../src/ports/transport.ts';
import { assert } from '../../../src/util/assert.ts';
import type { DwcpError } from '../../../src/util/errors.ts';
import { PAGE_BYTES } from '../../../src/util/pages.ts';
import { SimPageSet, type SimRegion } from '../../hypervisor/memory.ts';
import { fingerprintOf, wordsOf, ZERO_CONTENT } from './fingerprint.ts';
import { encodePages, type PageRecord } from './frame.ts';
import { SimPageHistory } from './page-history.ts';
import { Sending, type TransferHost } from './sending.ts';

/** Fewer pages than a guest has, so that some pages get no hashes. */
const HASHED_PAGES_MAX = 48;

export class PageSending extends Sending implements PageSender {
  readonly #region: SimRegion;
  readonly #isPlain: boolean;
  #listener: ((event: SendEvent) => void) | null;
  readonly #batches: PageBatches;
  /** The pages of each batch that is not acknowledged yet. */
  readonly #openBatches: (readonly number[])[] = [];
  readonly #chunks = new Map<number, { readonly pages: number; readonly named: number }>();
  readonly #counts = { zero: 0, known: 0, delta: 0, whole: 0 };
  #ackedPages = 0;
  #history: SimPageHistory | null = null;
  /** The fingerprints of the pages that the peer's cache probably holds. */
  readonly #likelyCachedFingerprints: Set<number>;

  constructor(
    host: TransferHost,
    options: PageSendOptions,
    region: SimRegion,
    listener: (event: SendEvent) => void,
  ) {
    const { transferId, epoch, profile } = options;
    super(host, { transferId, epoch });
    this.#region = region;
    this.#batches = new PageBatches(region.memory.pageCount);
    this.#isPlain = profile === 'v1';
    this.#listener = listener;
    this.#likelyCachedFingerprints = host.guess();
    for (const observer of host.observers) observer.begins(this.name);
  }

  send(pages: PageSet): void {
    assert(pages instanceof SimPageSet, 'a page set of this simulation');
    this.#batches.add(pages.sorted(), this.core.lastSeq());
    this.#openBatches.push(pages.sorted());
    this.advanced();
    this.host.kick();
  }

  counters(): PageSendCounters {
    const { zero, known, delta, whole } = this.#counts;
    return {
      zeroPages: zero,
      duplicatePages: known,
      deltaPages: delta,
      rawPages: whole,
      // Compression is not simulated, because no rule of the protocol depends on it.
      compressedPages: 0,
      rawBytes: (known + delta + whole) * PAGE_BYTES,
      wireBytes: this.wireBytes,
      ackedBytes: this.#ackedPages * PAGE_BYTES,
      pendingPages: this.#batches.pendingPages(),
    };
  }

  close(): void {
    this.#listener = null;
    this.failed = true;
  }

  override refused(first: number, pages: readonly number[]): number | null {
    const newlyRefused = this.failed ? [] : this.#batches.refused(first, pages);
    if (newlyRefused === null) return null;
    for (const page of newlyRefused) this.#history?.forget(page);
    this.host.kick();
    return this.#batches.refusalsReceived();
  }

  protected onRefusalCount(refusals: number): void {
    this.#batches.told(refusals);
  }

  protected hasWork(): boolean {
    return this.#batches.hasWork() && this.#batches.mayName();
  }

  protected build(seq: number): Uint8Array {
    const pages = this.#batches.take(this.host.chunkBytes / PAGE_BYTES);
    this.#region.catchUp();
    const isWhole = this.#batches.isResend();
    if (isWhole) this.host.sometimes('a refused page was sent whole');
    const contents: number[] = [];
    const records = pages.map((page) => this.#record(page, seq, isWhole, contents));
    const frame = encodePages(this.name, seq, pages, records);
    const named = records.filter(({ kind }) => kind === 'known' || kind === 'delta').length;
    this.#batches.built(named, seq);
    this.#chunks.set(seq, { pages: pages.length, named });
    for (const observer of this.host.observers) observer.built(this.name, seq, pages, contents);
    return frame;
  }

  protected released(seq: number): void {
    const { pages, named } = this.#chunks.get(seq) ?? { pages: 0, named: 0 };
    this.#chunks.delete(seq);
    this.#ackedPages += pages;
    this.#batches.released(pages, named);
  }

  protected advanced(): void {
    for (
      let writtenBatches = this.#batches.takeWrittenChunks(this.core.cumulative());
      writtenBatches > 0;
      writtenBatches -= 1
    ) {
      this.#openBatches.shift();
      const stillQueued = new Set(this.#openBatches.flat());
      for (const observer of this.host.observers) observer.batchAcked(this.name, stillQueued);
      const counters = this.counters();
      this.host.later(() => this.#listener?.({ type: 'batchAcked', counters }));
    }
  }

  protected reportFailure(error: DwcpError): void {
    this.#listener?.({ type: 'failed', error });
  }

  #record(page: number, seq: number, isWhole: boolean, contents: number[]): PageRecord {
    const { memory } = this.#region;
    const history = this.#currentHistory();
    if (memory.isZero(page)) {
      contents.push(ZERO_CONTENT);
      history?.forget(page);
      this.#counts.zero += 1;
      return { kind: 'zero' };
    }
    const words = wordsOf(memory.page(page));
    const content = fingerprintOf(words);
    contents.push(content);
    if (isWhole) history?.forget(page);
    const changes = history?.advance(page, seq, this.core.cumulative(), words) ?? null;
    const delta = changes && ({ kind: 'delta', result: content, changes } as const);
    const isRaw = isWhole || this.#isPlain || this.host.codec.kind === 'raw';
    const named = isRaw ? null : (delta ?? this.#known(content));
    if (named === null) {
      this.#counts.whole += 1;
      return { kind: 'whole', bytes: memory.page(page) };
    }
    this.host.sometimes(named === delta ? 'a page went as a delta' : 'a page went by its content');
    this.#counts[named === delta ? 'delta' : 'known'] += 1;
    return named;
  }

  /** The history is dropped outside the adaptive policy, where it would become stale. */
  #currentHistory(): SimPageHistory | null {
    if (this.host.codec.kind !== 'adaptive' || this.#isPlain) this.#history = null;
    else this.#history ??= new SimPageHistory(HASHED_PAGES_MAX);
    return this.#history;
  }

  #known(content: number): PageRecord | null {
    return this.#likelyCachedFingerprints.has(content) ? { kind: 'known', content } : null;
  }
}
