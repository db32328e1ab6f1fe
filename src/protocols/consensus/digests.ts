/**
 * Compares digests of the replicated state at equal log indexes. Equal logs must give equal states,
 * so a difference means a bug, corrupt memory or a corrupt snapshot.
 *
 * A host is outvoted when more than half of the voters agree on a digest that differs from its own.
 * That is more than the number of faulty voters that PBFT tolerates.
 */
import { hasMajority } from './quorum.ts';

export interface LogPoint {
  readonly era: number;
  readonly index: number;
}

export interface StateDigest extends LogPoint {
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
  | { readonly type: 'mismatch'; readonly peer: string; readonly at: LogPoint }
  | { readonly type: 'outvoted'; readonly at: LogPoint }
  /** A majority agrees with this host again, at or after the index where it diverged. */
  | { readonly type: 'agreed' };

/**
 * Hosts hash their state at every log index that is a multiple of this number. They also hash it
 * when idle, but under load that never happens at the same index on all hosts.
 */
export const DIGEST_EVERY_ENTRIES = 256;
const KEPT_MAX = 8;

export class DigestComparison {
  readonly #self: string;
  /** Each host's last digests, the newest first. */
  readonly #digests = new Map<string, readonly StateDigest[]>();
  readonly #disagreeing = new Set<string>();
  #outvotedAt: LogPoint | null;

  constructor(self: string, outvotedAt: LogPoint | null) {
    this.#self = self;
    this.#outvotedAt = outvotedAt;
  }

  get latest(): StateDigest | null {
    return this.#digests.get(this.#self)?.[0] ?? null;
  }

  /** The hosts whose state differed from this host's when they were last compared; sorted. */
  get disagreeing(): readonly string[] {
    return [...this.#disagreeing].sort();
  }

  step(input: DigestInput): readonly DigestEffect[] {
    const host = input.type === 'computed' ? this.#self : input.peer;
    const others = (this.#digests.get(host) ?? []).filter((each) => order(each, input.state) !== 0);
    this.#digests.set(host, [input.state, ...others].slice(0, KEPT_MAX));
    const peers = input.type === 'computed' ? [...this.#digests.keys()] : [host];
    return [...peers.flatMap((peer) => this.#compare(peer)), ...this.#count(input.voters)];
  }

  /** Forgets hosts that left the cluster. */
  keepOnly(isHost: (host: string) => boolean): void {
    for (const host of this.#digests.keys()) {
      if (host === this.#self || isHost(host)) continue;
      this.#digests.delete(host);
      this.#disagreeing.delete(host);
    }
  }

  #compare(peer: string): readonly DigestEffect[] {
    const own = this.#own.find((each) => this.#digestOf(peer, each) !== null);
    if (own === undefined) return [];
    if (this.#digestOf(peer, own) === own.digest) {
      this.#disagreeing.delete(peer);
      return [];
    }
    if (this.#disagreeing.has(peer)) return [];
    this.#disagreeing.add(peer);
    return [{ type: 'mismatch', peer, at: { era: own.era, index: own.index } }];
  }

  /** Compares our digest with the majority's, at the newest index where a majority agrees. */
  #count(voters: readonly string[]): readonly DigestEffect[] {
    for (const own of this.#own) {
      const agreed = this.#majorityAt(own, voters);
      if (agreed === null) continue;
      const before = this.#outvotedAt;
      if (agreed !== own.digest) {
        this.#outvotedAt ??= { era: own.era, index: own.index };
        return before === null ? [{ type: 'outvoted', at: this.#outvotedAt }] : [];
      }
      if (before === null || order(own, before) < 0) return [];
      this.#outvotedAt = null;
      return [{ type: 'agreed' }];
    }
    return [];
  }

  #majorityAt(point: LogPoint, voters: readonly string[]): string | null {
    const digests = voters.map((voter) => this.#digestOf(voter, point));
    const isMost = (digest: string | null): boolean =>
      digest !== null && hasMajority(digests, (each) => each === digest);
    return digests.find(isMost) ?? null;
  }

  get #own(): readonly StateDigest[] {
    return this.#digests.get(this.#self) ?? [];
  }

  #digestOf(host: string, point: LogPoint): string | null {
    return this.#digests.get(host)?.find((each) => order(each, point) === 0)?.digest ?? null;
  }
}

export function order(a: LogPoint, b: LogPoint): number {
  return a.era - b.era || a.index - b.index;
}
