/**
 * Serves peers' requests for chunks of data that is being distributed through the cluster. A
 * request waits until this host has itself received and verified the chunk.
 */
import type { ChunkTransfer, StateChunk } from '../../../ports/group/shared-state.ts';
import type { ChunkRequest, StateDistributorContext } from './types.ts';

interface QueuedRequest {
  readonly peer: string;
  readonly chunkRequest: ChunkRequest;
  lastRequestedAtUs: number;
  /** The transfer that sends the requested chunk. Null until this host has that chunk itself. */
  transfer: ChunkTransfer | null;
}

const QUEUED_REQUESTS_MAX = 256;
const COMPLETED_REQUESTS_MAX = 1_024;
/** A request expires unless it is repeated within this time. */
const REQUEST_TTL_US = 5_000_000;

export class ChunkServer {
  readonly #context: StateDistributorContext;
  readonly #requests = new Map<string, QueuedRequest>();
  /**
   * Recently completed chunk requests. A peer may repeat a request before our reply reaches it, and
   * that must not start the transfer again.
   */
  readonly #completedRequests = new Set<string>();

  constructor(context: StateDistributorContext) {
    this.#context = context;
  }

  get isIdle(): boolean {
    return this.#requests.size === 0;
  }

  onRequest(peer: string, chunkRequest: ChunkRequest): void {
    const id = `${peer} ${chunkRequest.transferId}`;
    const { nowUs: requestedUs } = this.#context;
    const queuedRequest = this.#requests.get(id);
    if (this.#completedRequests.has(id)) this.#reportChunkSent(peer, chunkRequest.transferId);
    else if (queuedRequest !== undefined) queuedRequest.lastRequestedAtUs = requestedUs;
    else if (this.#requests.size < QUEUED_REQUESTS_MAX)
      this.#requests.set(id, {
        peer,
        chunkRequest,
        lastRequestedAtUs: requestedUs,
        transfer: null,
      });
  }

  /**
   * Tells the peer that sending a chunk has ended. This is called even if sending failed, which the
   * peer detects when it checks the chunk's hash.
   */
  onChunkServed({ peer, transferId }: ChunkTransfer): void {
    this.#end(`${peer} ${transferId}`);
    this.#reportChunkSent(peer, transferId);
  }

  /**
   * Runs after each input. Starts sending chunks that are now available, and drops expired
   * requests.
   */
  advance(findChunk: (chunkRequest: ChunkRequest) => StateChunk | undefined): void {
    const { nowUs, linkedPeers, effects } = this.#context;
    for (const [id, request] of this.#requests) {
      const { peer, chunkRequest, lastRequestedAtUs } = request;
      const chunk = findChunk(chunkRequest);
      if (!linkedPeers.has(peer) || nowUs - lastRequestedAtUs >= REQUEST_TTL_US) {
        this.#end(id);
      } else if (request.transfer === null && chunk !== undefined) {
        request.transfer = {
          state: chunkRequest,
          chunk,
          peer,
          transferId: chunkRequest.transferId,
        };
        effects.push({ type: 'serve', transfer: request.transfer });
      }
    }
  }

  #end(id: string): void {
    const transfer = this.#requests.get(id)?.transfer;
    this.#requests.delete(id);
    if (!transfer) return;
    this.#context.effects.push({ type: 'close', transfer });
    const [oldest = id] = this.#completedRequests.add(id);
    if (this.#completedRequests.size > COMPLETED_REQUESTS_MAX)
      this.#completedRequests.delete(oldest);
  }

  #reportChunkSent(to: string, transferId: number): void {
    this.#context.effects.push({ type: 'send', to, message: { type: 'sent', transferId } });
  }
}
