/**
 * Distributes large state by chain replication, so that each host uploads it only once:
 *
 *   origin ==> first ==> second ==> third        chunks, each verified before it is passed on
 *     '----------^---------^----------^          offers, with the hash of each chunk
 */

import { SHARED_STATE_LIMITS, type StateManifest } from '../../../ports/group/shared-state.ts';
import type { RandomStream } from '../../../ports/random.ts';
import { NO_PROGRESS_TIMEOUT_US, ReplicationChain } from './chain.ts';
import { ChunkServer } from './chunk-server.ts';
import { StateDownload } from './fetch.ts';
import {
  type BulkStateEffect,
  type BulkStateInput,
  keyOf,
  type StateDistributorContext,
  type StateMessage,
  type StateOfferMessage,
} from './types.ts';

const TICK_INTERVAL_US = 1_000_000;
/**
 * The most states that this host tracks as being received. Offers beyond it are ignored. It is
 * above the store's own limit, so that a sender normally gets the store's error, not silence.
 */
const DOWNLOADS_MAX = 16 * SHARED_STATE_LIMITS.states;
const RANDOM_ID_PART_RANGE = 2 ** 24;

export class BulkStateDistributor {
  readonly #self: string;
  readonly #context: StateDistributorContext;
  /** The states that this host is sending to other hosts, by name. */
  readonly #outgoingChains = new Map<string, ReplicationChain>();
  /** The states that this host is receiving, keyed by origin and name. */
  readonly #downloads = new Map<string, StateDownload>();
  readonly #chunkServer: ChunkServer;
  #isTickScheduled = false;

  constructor(
    self: string,
    random: RandomStream,
    dataProblemOf: StateDistributorContext['dataProblemOf'],
  ) {
    const generateRandomId = (): number =>
      random.below(RANDOM_ID_PART_RANGE) * RANDOM_ID_PART_RANGE +
      random.below(RANDOM_ID_PART_RANGE);
    this.#self = self;
    this.#context = {
      nowUs: 0,
      effects: [],
      linkedPeers: new Set(),
      randomId: generateRandomId,
      dataProblemOf,
    };
    this.#chunkServer = new ChunkServer(this.#context);
  }

  step(input: BulkStateInput & { readonly nowUs: number }): readonly BulkStateEffect[] {
    this.#context.nowUs = input.nowUs;
    this.#handleInput(input);
    this.#advance();
    return this.#context.effects.splice(0);
  }

  #handleInput(input: BulkStateInput): void {
    switch (input.type) {
      case 'publish': {
        const chain = new ReplicationChain(this.#context, input.manifest, input.to);
        this.#outgoingChains.set(input.manifest.name, chain);
        return chain.offer();
      }
      case 'withdraw':
        return void this.#outgoingChains.delete(input.name);
      case 'received':
        return this.#onMessage(input.from, input.message);
      case 'linkUp':
        this.#context.linkedPeers.add(input.peer);
        return this.#sendOffers();
      case 'linkDown':
        this.#context.linkedPeers.delete(input.peer);
        for (const download of this.#downloads.values())
          download.abandonTransfers(({ peer }) => peer === input.peer);
        return this.#sendOffers();
      case 'beat':
        return this.#onTick();
      case 'begun':
        return this.#downloadOf(input.manifest)?.onStoredChunksListed(input.outcome);
      case 'committed':
        return this.#downloadOf(input.manifest)?.onCommitted(input.outcome);
      case 'receiveEvent':
        return this.#downloads
          .get(keyOf(input.transfer.state))
          ?.onReceiveEvent(input.transfer, input.event);
      case 'served':
        return this.#chunkServer.onChunkServed(input.transfer);
    }
  }

  /** The download in progress for this manifest, or null if a newer version has replaced it. */
  #downloadOf(manifest: StateManifest): StateDownload | null {
    const download = this.#downloads.get(keyOf(manifest));
    return download?.manifest === manifest ? download : null;
  }

  #onMessage(from: string, message: StateMessage): void {
    switch (message.type) {
      case 'offer':
        return this.#onOffer(from, message);
      case 'report':
        return this.#outgoingChains.get(message.name)?.receiveReport(from, message);
      case 'want':
        return this.#chunkServer.onRequest(from, message);
      case 'sent':
        for (const download of this.#downloads.values())
          download.onChunkSent(from, message.transferId);
    }
  }

  #onOffer(origin: string, offer: StateOfferMessage): void {
    const key = keyOf({ origin, name: offer.name });
    let download = this.#downloads.get(key);
    if (download === undefined && this.#downloads.size >= DOWNLOADS_MAX) return;
    if (download?.publicationId !== offer.run) {
      download?.abandonTransfers();
      download = new StateDownload(this.#context, origin, offer);
      this.#downloads.set(key, download);
    }
    download.onOffer(offer.supplier);
  }

  #sendOffers(): void {
    for (const chain of this.#outgoingChains.values()) chain.offer();
  }

  #onTick(): void {
    this.#isTickScheduled = false;
    this.#sendOffers();
    for (const [key, download] of this.#downloads) {
      download.onTick();
      if (this.#context.nowUs - download.lastOfferUs < NO_PROGRESS_TIMEOUT_US) continue;
      download.abandonTransfers();
      this.#downloads.delete(key);
    }
  }

  #advance(): void {
    const { effects, nowUs } = this.#context;
    for (const download of this.#downloads.values()) download.advance();
    this.#chunkServer.advance((chunkRequest) => {
      const holder =
        chunkRequest.origin === this.#self
          ? this.#outgoingChains.get(chunkRequest.name)
          : this.#downloads.get(keyOf(chunkRequest));
      return holder?.verifiedChunks.get(chunkRequest.hash);
    });
    for (const [name, chain] of this.#outgoingChains) {
      const outcome = chain.outcome();
      if (outcome === null) continue;
      this.#outgoingChains.delete(name);
      effects.push({ type: 'published', name, outcome });
    }
    const isIdle =
      this.#outgoingChains.size + this.#downloads.size === 0 && this.#chunkServer.isIdle;
    if (this.#isTickScheduled || isIdle) return;
    this.#isTickScheduled = true;
    effects.push({ type: 'setTimer', atUs: nowUs + TICK_INTERVAL_US });
  }
}
