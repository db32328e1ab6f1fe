/**
 * Serves peers' requests for chunks of data that is being distributed through the cluster. A
 * request waits until this host has itself received and verified the chunk.
 */
import type { ChunkTransfer, StateChunk } from '../../../ports/group/shared-state.ts';
import type { Surroundings, Want } from './types.ts';

interface Wish {
  readonly peer: string;
  readonly want: Want;
  askedUs: number;
  /** The transfer that sends the requested chunk. Null until this host has that chunk itself. */
  transfer: ChunkTransfer | null;
}

const WISHES_MAX = 256;
const SENT_MAX = 1_024;
/** A request expires unless it is repeated within this time. */
const WISH_LASTS_US = 5_000_000;

export class Supply {
  readonly #around: Surroundings;
  readonly #wishes = new Map<string, Wish>();
  /**
   * Recently completed chunk requests. A peer may repeat a request before our reply reaches it, and
   * that must not start the transfer again.
   */
  readonly #sent = new Set<string>();

  constructor(around: Surroundings) {
    this.#around = around;
  }

  get isIdle(): boolean {
    return this.#wishes.size === 0;
  }

  wanted(peer: string, want: Want): void {
    const id = `${peer} ${want.transferId}`;
    const { nowUs: askedUs } = this.#around;
    const known = this.#wishes.get(id);
    if (this.#sent.has(id)) this.#tellSent(peer, want.transferId);
    else if (known !== undefined) known.askedUs = askedUs;
    else if (this.#wishes.size < WISHES_MAX)
      this.#wishes.set(id, { peer, want, askedUs, transfer: null });
  }

  /**
   * Tells the peer that sending a chunk has ended. This is called even if sending failed, which the
   * peer detects when it checks the chunk's hash.
   */
  served({ peer, transferId }: ChunkTransfer): void {
    this.#end(`${peer} ${transferId}`);
    this.#tellSent(peer, transferId);
  }

  /**
   * Runs after each input. Starts sending chunks that are now available, and drops expired
   * requests.
   */
  advance(find: (want: Want) => StateChunk | undefined): void {
    const { nowUs, linked, effects } = this.#around;
    for (const [id, wish] of this.#wishes) {
      const { peer, want, askedUs } = wish;
      const chunk = find(want);
      if (!linked.has(peer) || nowUs - askedUs >= WISH_LASTS_US) {
        this.#end(id);
      } else if (wish.transfer === null && chunk !== undefined) {
        wish.transfer = { state: want, chunk, peer, transferId: want.transferId };
        effects.push({ type: 'serve', transfer: wish.transfer });
      }
    }
  }

  #end(id: string): void {
    const transfer = this.#wishes.get(id)?.transfer;
    this.#wishes.delete(id);
    if (!transfer) return;
    this.#around.effects.push({ type: 'close', transfer });
    const [oldest = id] = this.#sent.add(id);
    if (this.#sent.size > SENT_MAX) this.#sent.delete(oldest);
  }

  #tellSent(to: string, transferId: number): void {
    this.#around.effects.push({ type: 'send', to, message: { type: 'sent', transferId } });
  }
}
