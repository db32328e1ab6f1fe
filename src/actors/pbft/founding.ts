/**
 * The key exchange that bootstraps a PBFT cluster, which starts once every replica has every
 * other's key. Replicas forward all keys that they have, so a host that presents two different keys
 * is detected before either is used.
 */
import { dwcp } from '#wire';
import type { VoterCard } from '../../ports/group/signatures.ts';
import { cardFromWire } from '../../protocols/consensus/hand-over.ts';
import type { Genesis } from './options.ts';

export interface FoundingOptions {
  readonly group: string;
  /** The members' names. */
  readonly members: readonly string[];
  readonly problemOf: (card: VoterCard) => string | null;
}

export class Founding {
  readonly #options: FoundingOptions;
  readonly #cards = new Map<string, VoterCard>();
  readonly #self: string;
  /** The other replicas know this host by a key that it no longer has. */
  isKeyLost = false;

  constructor(options: FoundingOptions, own: VoterCard) {
    this.#options = options;
    this.#self = own.nodeId;
    this.#cards.set(own.nodeId, own);
  }

  /** The certified keys of all replicas, sorted by host name. Null while any is missing. */
  get founders(): readonly VoterCard[] | null {
    const cards = this.#options.members.flatMap((member) => this.#cards.get(member) ?? []);
    return !this.isKeyLost && cards.length === this.#options.members.length ? cards : null;
  }

  get missing(): readonly string[] {
    return this.#options.members.filter((member) => !this.#cards.has(member));
  }

  encode(): Uint8Array {
    return encodeCards(this.#options.group, [...this.#cards.values()]);
  }

  /** Adds a peer's keys. Returns the first problem with them, or null. */
  take(cards: readonly VoterCard[]): string | null {
    for (const card of cards) {
      const { group, members, problemOf } = this.#options;
      if (card.group !== group || !members.includes(card.nodeId)) continue;
      const known = this.#cards.get(card.nodeId);
      if (known?.publicKey === card.publicKey) continue;
      const problem = problemOf(card);
      if (problem !== null) return problem;
      this.isKeyLost ||= card.nodeId === this.#self;
      if (known !== undefined)
        return `${card.nodeId} presented two different voting keys, so the cluster cannot bootstrap`;
      this.#cards.set(card.nodeId, card);
    }
    return null;
  }
}

export function encodeCards(group: string, cards: readonly VoterCard[]): Uint8Array {
  return dwcp.PbftMessage.encode({ group, cards: { cards: [...cards] } }).finish();
}

/** Returns null for any other kind of message. */
export function decodeCards(bytes: Uint8Array): readonly VoterCard[] | null {
  try {
    return dwcp.PbftMessage.decode(bytes).cards?.cards?.map(cardFromWire) ?? null;
  } catch {
    return null;
  }
}

/** A digest of the cluster's name, keys and parameters. Every signed statement includes it. */
export function genesisDigest(
  digest: (data: Uint8Array) => string,
  { group, founders, checkpointEvery, window }: Genesis,
): string {
  const lines = founders.map(({ nodeId, publicKey }) => `${nodeId} ${publicKey}`);
  const text = [group, `${checkpointEvery} ${window}`, ...lines].join('\n');
  return digest(new TextEncoder().encode(text));
}
