/**
 * Compares digests of the replicated state at equal log indexes. Equal logs must give equal states,
 * so a difference means a bug, corrupt memory or a corrupt snapshot.
 *
 * A host is outvoted when more than half of the voters agree on a digest that differs from its own.
 * That is more than the number of faulty voters that PBFT tolerates.
 */
import { hasMajority } from './quorum.ts';

export interface EraAndIndex {
  readonly era: number;
  readonly index: number;
}

export interface StateDigest extends EraAndIndex {
  readonly digest: string;
}

export type DigestInput = { readonly voters: readonly string[] } & (
  | { readonly type: 'computed'; readonly state: StateDigest }
  | { readonly type: 'reported'; readonly peer: string; readonly state: StateDigest }
);

export type DigestEffect =
  /**
   * A peer's state differs from ours. Not repeated for that peer until its state has matched again.
   */
  | { readonly type: 'mismatch'; readonly peer: string; readonly at: EraAndIndex }
  | { readonly type: 'outvoted'; readonly at: EraAndIndex }
  /** A majority agrees with this host again, at or after the index where it diverged. */
  | { readonly type: 'agreed' };

/**
 * Hosts hash their state at every log index that is a multiple of this number. They also hash it
 * when idle, but under load that never happens at the same index on all hosts.
 */
export const DIGEST_EVERY_ENTRIES = 256;
const DIGESTS_PER_HOST_MAX = 8;

export class DigestComparison {
  readonly #self: string;
  /** Each host's last digests, the newest first. */
  readonly #recentDigestsByHost = new Map<string, readonly StateDigest[]>();
  readonly #hostsWithOtherDigest = new Set<string>();
  #outvotedAt: EraAndIndex | null;

  constructor(self: string, outvotedAt: EraAndIndex | null) {
    this.#self = self;
    this.#outvotedAt = outvotedAt;
  }

  get latestOwnDigest(): StateDigest | null {
    return this.#recentDigestsByHost.get(this.#self)?.[0] ?? null;
  }

  /** The hosts whose state differed from this host's when they were last compared; sorted. */
  get hostsWithOtherDigest(): readonly string[] {
    return [...this.#hostsWithOtherDigest].sort();
  }

  step(input: DigestInput): readonly DigestEffect[] {
    const host = input.type === 'computed' ? this.#self : input.peer;
    const otherDigests = (this.#recentDigestsByHost.get(host) ?? []).filter(
      (each) => compareLogPoints(each, input.state) !== 0,
    );
    this.#recentDigestsByHost.set(
      host,
      [input.state, ...otherDigests].slice(0, DIGESTS_PER_HOST_MAX),
    );
    const peers = input.type === 'computed' ? [...this.#recentDigestsByHost.keys()] : [host];
    return [
      ...peers.flatMap((peer) => this.#compareWithPeer(peer)),
      ...this.#compareWithMajority(input.voters),
    ];
  }

  /** Forgets hosts that left the cluster. */
  retainHosts(isClusterMember: (host: string) => boolean): void {
    for (const host of this.#recentDigestsByHost.keys()) {
      if (host === this.#self || isClusterMember(host)) continue;
      this.#recentDigestsByHost.delete(host);
      this.#hostsWithOtherDigest.delete(host);
    }
  }

  #compareWithPeer(peer: string): readonly DigestEffect[] {
    const ownDigest = this.#ownDigests.find((each) => this.#digestOf(peer, each) !== null);
    if (ownDigest === undefined) return [];
    if (this.#digestOf(peer, ownDigest) === ownDigest.digest) {
      this.#hostsWithOtherDigest.delete(peer);
      return [];
    }
    if (this.#hostsWithOtherDigest.has(peer)) return [];
    this.#hostsWithOtherDigest.add(peer);
    return [{ type: 'mismatch', peer, at: { era: ownDigest.era, index: ownDigest.index } }];
  }

  /** Compares our digest with the majority's, at the newest index where a majority agrees. */
  #compareWithMajority(voters: readonly string[]): readonly DigestEffect[] {
    for (const ownDigest of this.#ownDigests) {
      const majorityDigest = this.#majorityDigestAt(ownDigest, voters);
      if (majorityDigest === null) continue;
      const previousOutvotedAt = this.#outvotedAt;
      if (majorityDigest !== ownDigest.digest) {
        this.#outvotedAt ??= { era: ownDigest.era, index: ownDigest.index };
        return previousOutvotedAt === null ? [{ type: 'outvoted', at: this.#outvotedAt }] : [];
      }
      if (previousOutvotedAt === null || compareLogPoints(ownDigest, previousOutvotedAt) < 0)
        return [];
      this.#outvotedAt = null;
      return [{ type: 'agreed' }];
    }
    return [];
  }

  #majorityDigestAt(point: EraAndIndex, voters: readonly string[]): string | null {
    const digests = voters.map((voter) => this.#digestOf(voter, point));
    const isMajorityDigest = (digest: string | null): boolean =>
      digest !== null && hasMajority(digests, (each) => each === digest);
    return digests.find(isMajorityDigest) ?? null;
  }

  get #ownDigests(): readonly StateDigest[] {
    return this.#recentDigestsByHost.get(this.#self) ?? [];
  }

  #digestOf(host: string, point: EraAndIndex): string | null {
    return (
      this.#recentDigestsByHost.get(host)?.find((each) => compareLogPoints(each, point) === 0)
        ?.digest ?? null
    );
  }
}

export function compareLogPoints(a: EraAndIndex, b: EraAndIndex): number {
  return a.era - b.era || a.index - b.index;
}
