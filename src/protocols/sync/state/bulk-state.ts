/**
 * Distributes large state by chain replication, so that each host uploads it only once:
 *
 *   origin ==> first ==> second ==> third        chunks, each verified before it is passed on
 *     '----------^---------^----------^          offers, with the hash of each chunk
 */

import { STATE_LIMITS, type StateManifest } from '../../../ports/group/shared-state.ts';
import type { RandomStream } from '../../../ports/random.ts';
import { Chain, TIMEOUT_US } from './chain.ts';
import { Fetch } from './fetch.ts';
import { Supply } from './supply.ts';
import {
  keyOf,
  type Offer,
  type StateEffect,
  type StateInput,
  type StateMessage,
  type Surroundings,
} from './types.ts';

const BEAT_US = 1_000_000;
/**
 * The most states that this host tracks as being received. Offers beyond it are ignored. It is
 * above the store's own limit, so that a sender normally gets the store's error, not silence.
 */
const FETCHES_MAX = 16 * STATE_LIMITS.states;
const HALF_ID = 2 ** 24;

export class BulkState {
  readonly #self: string;
  readonly #around: Surroundings;
  /** The states that this host is sending to other hosts, by name. */
  readonly #chains = new Map<string, Chain>();
  /** The states that this host is receiving, keyed by origin and name. */
  readonly #fetches = new Map<string, Fetch>();
  readonly #supply: Supply;
  #isBeating = false;

  constructor(self: string, random: RandomStream) {
    const drawId = (): number => random.below(HALF_ID) * HALF_ID + random.below(HALF_ID);
    this.#self = self;
    this.#around = { nowUs: 0, effects: [], linked: new Set(), drawId };
    this.#supply = new Supply(this.#around);
  }

  step(input: StateInput & { readonly nowUs: number }): readonly StateEffect[] {
    this.#around.nowUs = input.nowUs;
    this.#take(input);
    this.#advance();
    return this.#around.effects.splice(0);
  }

  #take(input: StateInput): void {
    switch (input.type) {
      case 'publish': {
        const chain = new Chain(this.#around, input.manifest, input.to);
        this.#chains.set(input.manifest.name, chain);
        return chain.offer();
      }
      case 'withdraw':
        return void this.#chains.delete(input.name);
      case 'heard':
        return this.#hear(input.from, input.message);
      case 'linkUp':
        this.#around.linked.add(input.peer);
        return this.#offer();
      case 'linkDown':
        this.#around.linked.delete(input.peer);
        for (const fetch of this.#fetches.values())
          fetch.abandon(({ peer }) => peer === input.peer);
        return this.#offer();
      case 'beat':
        return this.#beat();
      case 'begun':
        return this.#fetchOf(input.manifest)?.begun(input.outcome);
      case 'committed':
        return this.#fetchOf(input.manifest)?.committed(input.outcome);
      case 'landing':
        return this.#fetches.get(keyOf(input.transfer.state))?.landing(input.transfer, input.event);
      case 'served':
        return this.#supply.served(input.transfer);
    }
  }

  /** The download in progress for this manifest, or null if a newer version has replaced it. */
  #fetchOf(manifest: StateManifest): Fetch | null {
    const fetch = this.#fetches.get(keyOf(manifest));
    return fetch?.manifest === manifest ? fetch : null;
  }

  #hear(from: string, message: StateMessage): void {
    switch (message.type) {
      case 'offer':
        return this.#offered(from, message);
      case 'report':
        return this.#chains.get(message.name)?.hear(from, message);
      case 'want':
        return this.#supply.wanted(from, message);
      case 'sent':
        for (const fetch of this.#fetches.values()) fetch.sent(from, message.transferId);
    }
  }

  #offered(origin: string, offer: Offer): void {
    const key = keyOf({ origin, name: offer.name });
    let fetch = this.#fetches.get(key);
    if (fetch === undefined && this.#fetches.size >= FETCHES_MAX) return;
    if (fetch?.run !== offer.run) {
      fetch?.abandon();
      fetch = new Fetch(this.#around, origin, offer);
      this.#fetches.set(key, fetch);
    }
    fetch.offered(offer.supplier);
  }

  #offer(): void {
    for (const chain of this.#chains.values()) chain.offer();
  }

  #beat(): void {
    this.#isBeating = false;
    this.#offer();
    for (const [key, fetch] of this.#fetches) {
      fetch.beat();
      if (this.#around.nowUs - fetch.offeredUs < TIMEOUT_US) continue;
      fetch.abandon();
      this.#fetches.delete(key);
    }
  }

  #advance(): void {
    const { effects, nowUs } = this.#around;
    for (const fetch of this.#fetches.values()) fetch.advance();
    this.#supply.advance((want) => {
      const holder =
        want.origin === this.#self ? this.#chains.get(want.name) : this.#fetches.get(keyOf(want));
      return holder?.held.get(want.hash);
    });
    for (const [name, chain] of this.#chains) {
      const outcome = chain.outcome();
      if (outcome === null) continue;
      this.#chains.delete(name);
      effects.push({ type: 'published', name, outcome });
    }
    const isIdle = this.#chains.size + this.#fetches.size === 0 && this.#supply.isIdle;
    if (this.#isBeating || isIdle) return;
    this.#isBeating = true;
    effects.push({ type: 'setTimer', atUs: nowUs + BEAT_US });
  }
}
