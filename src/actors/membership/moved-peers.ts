/**
 * The addresses that peers have announced or an operator has given, which hold without a quorum.
 * Each replaces one address from the configuration or the log, and lapses when that changes.
 */
import { z } from 'zod';
import type { PeerAddress } from '../../api.ts';
import type { Storage } from '../../ports/storage.ts';
import type { HostPort } from '../../ports/transport.ts';
import type { Completion } from '../../util/errors.ts';
import { isSameAddress } from '../../util/input/address.ts';

export const MOVED_PEERS_KEY = 'peers/moved';

const hostPort = z.object({ host: z.string(), port: z.int() });
export const peerMoveSchema = z.object({ id: z.string(), from: hostPort, to: hostPort });
export type PeerMove = z.infer<typeof peerMoveSchema>;

export class MovedPeers {
  readonly #storage: Storage;
  readonly #moves: Map<string, PeerMove>;

  constructor(storage: Storage, stored: readonly PeerMove[]) {
    this.#storage = storage;
    this.#moves = new Map(stored.map((move) => [move.id, move]));
  }

  has(peer: PeerAddress): boolean {
    return this.#moveOf(peer) !== undefined;
  }

  /** The peer at its current address. An operator's trust in the old network does not follow it. */
  current(peer: PeerAddress): PeerAddress {
    const to = this.#moveOf(peer)?.to ?? peer;
    if (isSameAddress(to, peer)) return peer;
    const { trustedNetwork, ...rest } = peer;
    return { ...rest, ...to, ...(trustedNetwork === false && { trustedNetwork }) };
  }

  set({ id, host, port }: PeerAddress, to: HostPort, done: Completion<void>): void {
    this.#moves.set(id, { id, from: { host, port }, to: { host: to.host, port: to.port } });
    this.#store(done);
  }

  delete(id: string): void {
    if (this.#moves.delete(id)) this.#store(() => {});
  }

  #moveOf(peer: PeerAddress): PeerMove | undefined {
    const move = this.#moves.get(peer.id);
    return move !== undefined && isSameAddress(move.from, peer) ? move : undefined;
  }

  #store(done: Completion<void>): void {
    const bytes = new TextEncoder().encode(JSON.stringify([...this.#moves.values()]));
    this.#storage.put(MOVED_PEERS_KEY, bytes, done);
  }
}
