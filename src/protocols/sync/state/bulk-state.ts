/**
 * Distributes large state by chain replication, so that each host uploads it only once:
 *
 *   origin ==> first ==> second ==> third        chunks, each verified before it is passed on
 *     '----------^---------^----------^          offers, with the hash of each chunk
 */

import { STATE_LIMITS, type StateManifest } from '../../../ports/group/shared-state.ts';
import type { RandomStream } from '../../../ports/random.ts';
import { NO_PROGRESS_TIMEOUT_US, ReplicationChain } from './chain.ts';
import { ChunkServer } from './chunk-server.ts';
import { StateDownload } from './fetch.ts';
import {
  keyOf,
  type Offer,
  type StateContext,
  type StateEffect,
  type StateInput,
  type StateMessage,
} from './types.ts';

const TICK_US = 1_000_000;
/**
 * The most states that this host tracks as being received. Offers beyond it are ignored. It is
 * above the store's own limit, so that a sender normally gets the store's error, not silence.
 */
const FETCHES_MAX = 16 * STATE_LIMITS.states;
const ID_HALF_RANGE = 2 ** 24;

export class BulkStateDistributor {
  readonly #self: string;
  readonly #context: StateContext;
  /** The states that this host is sending to other hosts, by name. */
  readonly #outgoingChains = new Map<string, ReplicationChain>();
  /** The states that this host is receiving, keyed by origin and name. */
  readonly #fetches = new Map<string, StateDownload>();
  readonly #chunkServer: ChunkServer;
  #isTickScheduled = false;

  constructor(self: string, random: RandomStream) {
    const drawId = (): number =>
      random.below(ID_HALF_RANGE) * ID_HALF_RANGE + random.below(ID_HALF_RANGE);
    this.#self = self;
    this.#context = { nowUs: 0, effects: [], linkedPeers: new Set(), randomId: drawId };
    this.#chunkServer = new ChunkServer(this.#context);
  }

  step(input: StateInput & { readonly nowUs: number }): readonly StateEffect[] {
    this.#context.nowUs = input.nowUs;
    this.#handleInput(input);
    this.#advance();
    return this.#context.effects.splice(0);
  }

  #handleInput(input: StateInput): void {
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
        return this.#offer();
      case 'linkDown':
        this.#context.linkedPeers.delete(input.peer);
        for (const fetch of this.#fetches.values())
          fetch.abandon(({ peer }) => peer === input.peer);
        return this.#offer();
      case 'beat':
        return this.#onTick();
      case 'begun':
        return this.#fetchOf(input.manifest)?.onBegun(input.outcome);
      case 'committed':
        return this.#fetchOf(input.manifest)?.onCommitted(input.outcome);
      case 'receiveEvent':
        return this.#fetches
          .get(keyOf(input.transfer.state))
          ?.onReceiveEvent(input.transfer, input.event);
      case 'served':
        return this.#chunkServer.onChunkServed(input.transfer);
    }
  }

  /** The download in progress for this manifest, or null if a newer version has replaced it. */
  #fetchOf(manifest: StateManifest): StateDownload | null {
    const fetch = this.#fetches.get(keyOf(manifest));
    return fetch?.manifest === manifest ? fetch : null;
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
        for (const fetch of this.#fetches.values()) fetch.onChunkSent(from, message.transferId);
    }
  }

  #onOffer(origin: string, offer: Offer): void {
    const key = keyOf({ origin, name: offer.name });
    let fetch = this.#fetches.get(key);
    if (fetch === undefined && this.#fetches.size >= FETCHES_MAX) return;
    if (fetch?.publicationId !== offer.run) {
      fetch?.abandon();
      fetch = new StateDownload(this.#context, origin, offer);
      this.#fetches.set(key, fetch);
    }
    fetch.onOffer(offer.supplier);
  }

  #offer(): void {
    for (const chain of this.#outgoingChains.values()) chain.offer();
  }

  #onTick(): void {
    this.#isTickScheduled = false;
    this.#offer();
    for (const [key, fetch] of this.#fetches) {
      fetch.onTick();
      if (this.#context.nowUs - fetch.lastOfferUs < NO_PROGRESS_TIMEOUT_US) continue;
      fetch.abandon();
      this.#fetches.delete(key);
    }
  }

  #advance(): void {
    const { effects, nowUs } = this.#context;
    for (const fetch of this.#fetches.values()) fetch.advance();
    this.#chunkServer.advance((want) => {
      const holder =
        want.origin === this.#self
          ? this.#outgoingChains.get(want.name)
          : this.#fetches.get(keyOf(want));
      return holder?.verifiedChunks.get(want.hash);
    });
    for (const [name, chain] of this.#outgoingChains) {
      const outcome = chain.outcome();
      if (outcome === null) continue;
      this.#outgoingChains.delete(name);
      effects.push({ type: 'published', name, outcome });
    }
    const isIdle = this.#outgoingChains.size + this.#fetches.size === 0 && this.#chunkServer.isIdle;
    if (this.#isTickScheduled || isIdle) return;
    this.#isTickScheduled = true;
    effects.push({ type: 'setTimer', atUs: nowUs + TICK_US });
  }
}
