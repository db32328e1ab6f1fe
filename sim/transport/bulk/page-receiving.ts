/** Writes received pages into a region, and refuses those that cannot be reconstructed. */
import { LinkReceiveCore, RefusalLog } from '../../../src/native.ts';
import {
  type DigestKey,
  type DigestTable,
  PAGE_DIGEST_BYTES,
  type PageSet,
} from '../../../src/ports/memory.ts';
import type {
  PageReceiveCounters,
  PageReceiver,
  ReceiveEvent,
} from '../../../src/ports/transport.ts';
import { DwcpError } from '../../../src/util/errors.ts';
import { PAGE_BYTES } from '../../../src/util/pages.ts';
import { runsOf, SimPageSet, type SimRegion } from '../../hypervisor/memory.ts';
import { fingerprintOf, wordsOf, ZERO_CONTENT } from './fingerprint.ts';
import type { ByteChunk, ChunkName, PageChunk, PageRecord } from './frame.ts';
import type { Ack, Receiving, TransferHost } from './sending.ts';

type Delta = PageRecord & { readonly kind: 'delta' };

/** A page's new content. `bytes` is null for zeros. */
interface PageContent {
  readonly bytes: Uint8Array | null;
  readonly content: number;
}

export class PageReceiving implements Receiving, PageReceiver {
  readonly name: ChunkName;
  readonly #host: TransferHost;
  readonly #region: SimRegion;
  readonly #core: LinkReceiveCore;
  readonly #digestKey: DigestKey | undefined;
  readonly #digests: Uint8Array;
  readonly #newlyWrittenPages: SimPageSet;
  readonly refusals: RefusalLog = new RefusalLog();
  #listener: ((event: ReceiveEvent) => void) | null;
  #isClosed = false;
  #writtenPages = 0;
  #stalePages = 0;
  #writtenBytes = 0;

  constructor(
    host: TransferHost,
    name: ChunkName,
    region: SimRegion,
    digestKey: DigestKey | undefined,
    listener: (event: ReceiveEvent) => void,
  ) {
    this.name = name;
    this.#host = host;
    this.#region = region;
    this.#digestKey = digestKey;
    this.#listener = listener;
    const { pageCount } = region.memory;
    this.#core = new LinkReceiveCore(host.windowBytes, pageCount);
    this.#digests = new Uint8Array(pageCount * PAGE_DIGEST_BYTES).fill(0xff);
    this.#newlyWrittenPages = new SimPageSet(pageCount);
  }

  holds(seq: number): boolean {
    return this.#core.holds(seq);
  }

  take(chunk: PageChunk | ByteChunk, frameBytes: number): 'written' | 'duplicate' | null {
    if (chunk.type !== 'pages') return null;
    const { seq, pages } = chunk;
    const offer = this.#core.offered(seq, frameBytes);
    if (offer !== 'new') return offer === 'duplicate' ? offer : null;
    for (const [index, page] of pages.entries()) {
      if (this.#core.mayAdmit(page, seq)) this.#takePage(seq, page, chunk.record(index));
      else this.#stalePages += 1;
    }
    this.#core.markWritten(seq);
    this.#writtenBytes += pages.length * PAGE_BYTES;
    return 'written';
  }

  ack(): Ack {
    return Object.assign(this.#core.ack(), { refused: this.refusals.total() });
  }

  digestTable({ isFinal = false }: { readonly isFinal?: boolean } = {}): DigestTable {
    if (this.#isClosed) throw new DwcpError('ERR_DWCP_CLOSED', 'the transfer was closed');
    const table = isFinal ? this.#digests.slice() : this.#digests;
    return (firstPage, pageCount) => {
      const from = firstPage * PAGE_DIGEST_BYTES;
      return runsOf(table.subarray(from, from + pageCount * PAGE_DIGEST_BYTES));
    };
  }

  takeWrittenChunks(into: PageSet): void {
    if (this.#isClosed) throw new DwcpError('ERR_DWCP_CLOSED', 'the transfer was closed');
    into.include(this.#newlyWrittenPages);
    this.#newlyWrittenPages.clear();
  }

  /** Always succeeds, because no RDMA peer writes to simulated memory. */
  revoke(): boolean {
    return true;
  }

  counters(): PageReceiveCounters {
    return {
      writtenPages: this.#writtenPages,
      stalePages: this.#stalePages,
      writtenBytes: this.#writtenBytes,
      refusedPages: this.refusals.total(),
    };
  }

  close(): void {
    this.#listener = null;
    this.#isClosed = true;
  }

  get isClosed(): boolean {
    return this.#isClosed;
  }

  fail(error: DwcpError): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#host.later(() => this.#listener?.({ type: 'failed', error }));
  }

  /** Writes one page to memory, and records its digest. */
  writePage(seq: number, page: number, { bytes, content }: PageContent): void {
    const { memory } = this.#region;
    memory.writePage(page, bytes);
    this.#newlyWrittenPages.add(page);
    memory.digest(page, this.#digestKey, this.#digests, page * PAGE_DIGEST_BYTES);
    for (const observer of this.#host.observers) observer.onWritten(this.name, seq, page, content);
  }

  fits(content: number, expected: number): boolean {
    return content === expected;
  }

  /** Applies a delta to a copy. Returns null unless the result matches its fingerprint. */
  #applyDelta(page: number, { result, changes }: Delta): PageContent | null {
    const words = wordsOf(this.#region.memory.page(page)).slice();
    for (let at = 0; at < changes.length; at += 2) {
      words[changes[at] as number] = changes[at + 1] as number;
    }
    const content = fingerprintOf(words);
    return this.fits(content, result) ? { bytes: new Uint8Array(words.buffer), content } : null;
  }

  #takePage(seq: number, page: number, record: PageRecord): void {
    const pageContent = this.#decodePage(page, record);
    if (pageContent !== null) {
      this.#core.admitPage(page, seq);
      this.#writtenPages += 1;
      return this.writePage(seq, page, pageContent);
    }
    this.refusals.add(page);
    for (const observer of this.#host.observers) observer.refused(this.name, seq, page);
  }

  #decodePage(page: number, record: PageRecord): PageContent | null {
    const { cache } = this.#host;
    switch (record.kind) {
      case 'zero':
        return { bytes: null, content: ZERO_CONTENT };
      case 'whole': {
        const { bytes } = record;
        const content = fingerprintOf(wordsOf(bytes));
        cache?.keep(content, bytes);
        return { bytes, content };
      }
      case 'known': {
        const bytes = cache?.read(record.content) ?? null;
        if (bytes === null) return null;
        return { bytes, content: fingerprintOf(wordsOf(bytes)) };
      }
      case 'delta': {
        if (this.#host.rots()) this.#corruptPage(page);
        const built = this.#applyDelta(page, record);
        if (built === null) this.#host.sometimes('a delta lacked its base');
        return built;
      }
    }
  }

  #corruptPage(page: number): void {
    const words = wordsOf(this.#region.memory.page(page));
    words[0] = (words[0] as number) ^ 1;
  }
}
