/**
 * The key exchange that bootstraps a PBFT cluster, which starts once every replica has every
 * other's key. Replicas forward all keys that they have, so a host that presents two different keys
 * is detected before either is used.
 */

import { dwcp } from '#wire';
import type { VoterKey } from '../../ports/ownership/types.ts';
import { voterKeyFromWire } from '../../protocols/consensus/hand-over.ts';
import { tryDecode } from '../../util/protobuf.ts';
import type { Genesis } from './options.ts';

export interface BootstrapOptions {
  readonly group: string;
  /** The members' names. */
  readonly members: readonly string[];
  readonly problemOf: (voterKey: VoterKey) => string | null;
}

export class BootstrapKeyExchange {
  readonly #options: BootstrapOptions;
  readonly #voterKeys = new Map<string, VoterKey>();
  readonly #self: string;
  /** The other replicas know this host by a key that it no longer has. */
  isOwnKeyLost = false;

  constructor(options: BootstrapOptions, ownVoterKey: VoterKey) {
    this.#options = options;
    this.#self = ownVoterKey.nodeId;
    this.#voterKeys.set(ownVoterKey.nodeId, ownVoterKey);
  }

  /** The certified keys of all replicas, sorted by host name. Null while any is missing. */
  get initialVoters(): readonly VoterKey[] | null {
    const voterKeys = this.#options.members.flatMap((member) => this.#voterKeys.get(member) ?? []);
    return !this.isOwnKeyLost && voterKeys.length === this.#options.members.length
      ? voterKeys
      : null;
  }

  get missing(): readonly string[] {
    return this.#options.members.filter((member) => !this.#voterKeys.has(member));
  }

  encode(): Uint8Array {
    return encodeVoterKeys(this.#options.group, [...this.#voterKeys.values()]);
  }

  /** Adds a peer's keys. Returns the first problem with them, or null. */
  take(voterKeys: readonly VoterKey[]): string | null {
    for (const voterKey of voterKeys) {
      const { group, members, problemOf } = this.#options;
      if (voterKey.group !== group || !members.includes(voterKey.nodeId)) continue;
      const existingKey = this.#voterKeys.get(voterKey.nodeId);
      if (existingKey?.publicKey === voterKey.publicKey) continue;
      const problem = problemOf(voterKey);
      if (problem !== null) return problem;
      this.isOwnKeyLost ||= voterKey.nodeId === this.#self;
      if (existingKey !== undefined)
        return `${voterKey.nodeId} presented two different voting keys, so the cluster cannot bootstrap`;
      this.#voterKeys.set(voterKey.nodeId, voterKey);
    }
    return null;
  }
}

export function encodeVoterKeys(group: string, voterKeys: readonly VoterKey[]): Uint8Array {
  return dwcp.PbftMessage.encode({ group, cards: { cards: voterKeys } }).finish();
}

/** Returns null for any other kind of message. */
export function decodeVoterKeys(bytes: Uint8Array): readonly VoterKey[] | null {
  return tryDecode(dwcp.PbftMessage, bytes)?.cards?.cards.map(voterKeyFromWire) ?? null;
}

/** A digest of the cluster's name, keys and parameters. Every signed statement includes it. */
export function genesisDigest(
  digest: (data: Uint8Array) => string,
  { group, founders: initialVoters, checkpointEvery, window }: Genesis,
): string {
  const lines = initialVoters.map(({ nodeId, publicKey }) => `${nodeId} ${publicKey}`);
  const text = [group, `${checkpointEvery} ${window}`, ...lines].join('\n');
  return digest(new TextEncoder().encode(text));
}
