/**
 * How the latest incoming streams ended, for a writer that missed the message. Each peer has a
 * share of its own, so that a result outlasts a cut however busy the other links are.
 */
import type { StreamMessage } from './types.ts';

const RESULTS_PER_PEER_MAX = 256;
const PEERS_MAX = 256;

export class RecentStreamResults {
  readonly #resultsByPeer = new Map<string, Map<number, StreamMessage>>();

  get(peer: string, id: number): StreamMessage | undefined {
    return this.#resultsByPeer.get(peer)?.get(id);
  }

  add(peer: string, result: StreamMessage): void {
    const results = this.#resultsByPeer.get(peer) ?? new Map<number, StreamMessage>();
    setAndEvictOldest(results, result.id, result, RESULTS_PER_PEER_MAX);
    setAndEvictOldest(this.#resultsByPeer, peer, results, PEERS_MAX);
  }
}

function setAndEvictOldest<K, V>(map: Map<K, V>, key: K, value: V, sizeMax: number): void {
  map.delete(key);
  map.set(key, value);
  if (map.size > sizeMax) map.delete(map.keys().next().value as K);
}
