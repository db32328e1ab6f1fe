/**
 * How the latest incoming streams ended, for a writer that missed the message. Each peer has a
 * share of its own, so that a result outlasts a cut however busy the other links are.
 */
import type { StreamMessage } from './types.ts';

const PER_PEER_MAX = 256;
const PEERS_MAX = 256;

export class Results {
  readonly #peers = new Map<string, Map<number, StreamMessage>>();

  get(peer: string, id: number): StreamMessage | undefined {
    return this.#peers.get(peer)?.get(id);
  }

  add(peer: string, result: StreamMessage): void {
    const results = this.#peers.get(peer) ?? new Map<number, StreamMessage>();
    setNewest(results, result.id, result, PER_PEER_MAX);
    setNewest(this.#peers, peer, results, PEERS_MAX);
  }
}

function setNewest<K, V>(map: Map<K, V>, key: K, value: V, sizeMax: number): void {
  map.delete(key);
  map.set(key, value);
  if (map.size > sizeMax) map.delete(map.keys().next().value as K);
}
