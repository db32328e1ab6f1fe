/**
 * Downloads a byte array that another host published. It requests only missing chunks, so a restart, a
 * new supplying host and a new version of the data need no special handling.
 *
 *   beginning -> fetching -> committing -> done        failed, from each of the first three
 */
import type {
  ChunkReceiveEvent,
  ChunkTransfer,
  StateChunk,
  StateManifest,
} from '../../../ports/group/shared-state.ts';
import type { DwcpError, Outcome } from '../../../util/errors.ts';
import {
  indexByHash,
  type StateDistributorContext,
  type StateOfferMessage,
  storedBytesOf,
} from './types.ts';

/** The most chunks in flight. */
const CHUNKS_IN_FLIGHT_MAX = 8;
/**
 * If the forwarding host delivers no chunk for this long, fetch from the host that published the
 * data.
 */
const SUPPLIER_STALL_US = 10_000_000;
const ORIGIN_FAILURES_MAX = 2 * CHUNKS_IN_FLIGHT_MAX;

export class StateDownload {
  readonly manifest: StateManifest;
  readonly publicationId: number;
  /** The verified chunks. Only these are served to other hosts. */
  readonly verifiedChunks: Map<string, StateChunk> = new Map();
  lastOfferUs = 0;
  readonly #context: StateDistributorContext;
  readonly #missingChunks: Map<string, StateChunk>;
  readonly #receivingTransfers = new Map<ChunkTransfer, 'opening' | 'wanted' | 'verifying'>();
  #phase: 'beginning' | 'fetching' | 'committing' | 'done' | 'failed' = 'beginning';
  #supplier: string;
  /**
   * The last forwarding host that stalled or sent a bad chunk. Chunks are then fetched from the
   * host that published them.
   */
  #failedSupplier: string | null = null;
  #lastProgressUs: number;
  #fetchedBytes = 0;
  #originFailures = 0;
  #error: DwcpError | null = null;

  constructor(
    context: StateDistributorContext,
    origin: string,
    { name, run, chunks, supplier }: StateOfferMessage,
  ) {
    this.manifest = { origin, name, chunks };
    this.publicationId = run;
    this.#context = context;
    this.#missingChunks = indexByHash(chunks);
    this.#supplier = supplier;
    this.#lastProgressUs = context.nowUs;
    context.effects.push({ type: 'begin', manifest: this.manifest });
  }

  onOffer(supplier: string): void {
    this.lastOfferUs = this.#context.nowUs;
    this.#switchSupplier(supplier === this.#failedSupplier ? this.manifest.origin : supplier);
    this.#context.effects.push({ type: 'needLink', peer: this.#supplier });
    this.#report();
  }

  onStoredChunksListed(outcome: Outcome<readonly string[]>): void {
    if (!outcome.ok) return this.#fail(outcome.error);
    for (const hash of outcome.value) this.#markVerified(hash);
    this.#phase = 'fetching';
  }

  onTick(): void {
    if (this.#phase !== 'fetching') return;
    if (this.#context.nowUs - this.#lastProgressUs >= SUPPLIER_STALL_US)
      this.#avoidSupplier(this.#supplier);
    for (const [transfer, stage] of this.#receivingTransfers)
      if (stage === 'wanted') this.#requestChunk(transfer);
  }

  onChunkSent(peer: string, transferId: number): void {
    for (const [transfer, stage] of this.#receivingTransfers) {
      if (stage !== 'wanted' || transfer.peer !== peer || transfer.transferId !== transferId)
        continue;
      this.#receivingTransfers.set(transfer, 'verifying');
      this.#context.effects.push({ type: 'verify', transfer });
    }
  }

  onReceiveEvent(transfer: ChunkTransfer, event: ChunkReceiveEvent): void {
    if (!this.#receivingTransfers.has(transfer)) return;
    if (event.type === 'ready') return this.#requestChunk(transfer);
    this.abandonTransfers((each) => each === transfer);
    const { peer, chunk } = transfer;
    if (event.type !== 'failed') {
      this.#fetchedBytes += chunk.storedBytes;
      return this.#markVerified(chunk.hash);
    }
    this.#context.effects.push({ type: 'refused', peer, error: event.error });
    if (peer !== this.manifest.origin) return this.#avoidSupplier(peer);
    this.#originFailures += 1;
    if (this.#originFailures > ORIGIN_FAILURES_MAX) this.#fail(event.error);
  }

  onCommitted(outcome: Outcome<void>): void {
    if (!outcome.ok) return this.#fail(outcome.error);
    this.#phase = 'done';
    this.#context.effects.push({ type: 'arrived', manifest: this.manifest });
    this.#report();
  }

  /**
   * Runs after each input. Requests missing chunks, up to `CHUNKS_IN_FLIGHT_MAX` at a time, or commits the data
   * to this host's store once all chunks have arrived.
   */
  advance(): void {
    const { effects, linkedPeers, randomId } = this.#context;
    if (this.#phase !== 'fetching') return;
    if (this.#missingChunks.size === 0) {
      this.#phase = 'committing';
      effects.push({ type: 'commit', manifest: this.manifest });
    }
    const chunksInFlight = new Set([...this.#receivingTransfers.keys()].map(({ chunk }) => chunk));
    for (const chunk of this.#missingChunks.values()) {
      if (this.#receivingTransfers.size >= CHUNKS_IN_FLIGHT_MAX || !linkedPeers.has(this.#supplier))
        return;
      if (chunksInFlight.has(chunk)) continue;
      const transfer = {
        state: this.manifest,
        chunk,
        peer: this.#supplier,
        transferId: randomId(),
      };
      this.#receivingTransfers.set(transfer, 'opening');
      effects.push({ type: 'receive', transfer });
    }
  }

  abandonTransfers(shouldAbandon: (transfer: ChunkTransfer) => boolean = () => true): void {
    for (const transfer of [...this.#receivingTransfers.keys()].filter(shouldAbandon)) {
      this.#receivingTransfers.delete(transfer);
      this.#context.effects.push({ type: 'close', transfer });
    }
  }

  #requestChunk(transfer: ChunkTransfer): void {
    const { origin, name } = this.manifest;
    const { peer: to, chunk, transferId } = transfer;
    this.#receivingTransfers.set(transfer, 'wanted');
    this.#context.effects.push({
      type: 'send',
      to,
      message: { type: 'want', origin, name, hash: chunk.hash, transferId },
    });
  }

  #markVerified(hash: string): void {
    const chunk = this.#missingChunks.get(hash);
    if (chunk !== undefined) this.verifiedChunks.set(hash, chunk);
    this.#missingChunks.delete(hash);
    this.#lastProgressUs = this.#context.nowUs;
  }

  #avoidSupplier(supplier: string): void {
    if (supplier !== this.manifest.origin) this.#failedSupplier = supplier;
    this.#switchSupplier(this.manifest.origin);
  }

  #switchSupplier(supplier: string): void {
    if (supplier === this.#supplier) return;
    this.#supplier = supplier;
    this.#lastProgressUs = this.#context.nowUs;
    this.abandonTransfers();
  }

  #fail(error: DwcpError): void {
    this.#phase = 'failed';
    this.#error = error;
    this.abandonTransfers();
    this.#report();
  }

  #report(): void {
    const { origin: to, name } = this.manifest;
    const bytes = {
      heldBytes: storedBytesOf(this.verifiedChunks.values()),
      fetchedBytes: this.#fetchedBytes,
    };
    const end = { isDone: this.#phase === 'done', error: this.#error };
    this.#context.effects.push({
      type: 'send',
      to,
      message: { type: 'report', name, run: this.publicationId, ...bytes, ...end },
    });
  }
}
