/**
 * Leases on links in a large cluster. A host that needs a link renews its lease periodically. A
 * link that neither end has needed for a while is closed.
 */
export type LinkLeaseInput =
  /**
   * A request to review the links. `wanted` lists the peers that this host needs a link to, and
   * `open` those whose link is up or being dialled by either end.
   */
  | {
      readonly type: 'poll';
      readonly wanted: ReadonlySet<string>;
      readonly open: readonly string[];
    }
  /** The link to `peer` came up or went down, or (`kept`) the peer asked to keep it open. */
  | { readonly type: 'linkUp' | 'linkDown' | 'kept'; readonly peer: string };

/** An action on the link to `peer`. `keep` asks the peer to keep the link open. */
export interface LinkLeaseEffect {
  readonly type: 'open' | 'close' | 'keep';
  readonly peer: string;
}

interface LinkLease {
  /** When either end last wanted the link. */
  lastWantedUs: number;
  /** When this host next asks the peer to keep the link open. */
  renewAtUs: number;
  /** When the peer starts to count as unreachable. Null while the link is up. */
  unreachableAtUs: number | null;
}

/**
 * How long an unused link stays open. Outlasts several lost renewals, and lets the next migration
 * to the same host reuse the link.
 */
const IDLE_LINK_LINGER_US = 20_000_000;
const RENEW_INTERVAL_US = 5_000_000;
const CONNECT_TIMEOUT_US = 3_000_000;

export class LinkLeases {
  readonly #leases = new Map<string, LinkLease>();
  #wantedPeers: ReadonlySet<string> = new Set();

  /** The link broke, or did not come up in time. False for a link that is not being dialled. */
  isDown(peer: string, nowUs: number): boolean {
    return nowUs >= (this.#leases.get(peer)?.unreachableAtUs ?? Number.POSITIVE_INFINITY);
  }

  step(input: LinkLeaseInput & { readonly nowUs: number }): readonly LinkLeaseEffect[] {
    const { nowUs } = input;
    if (input.type === 'poll') return this.#poll(input.wanted, new Set(input.open), nowUs);
    const { peer } = input;
    if (input.type !== 'linkDown') {
      Object.assign(this.#leaseOf(peer, nowUs), { lastWantedUs: nowUs, unreachableAtUs: null });
      return [];
    }
    if (this.#wantedPeers.has(peer)) {
      Object.assign(this.#leaseOf(peer, nowUs), { unreachableAtUs: nowUs, renewAtUs: nowUs });
      return [];
    }
    // The link went down and we do not need it, so close it instead of reconnecting. Otherwise the
    // dialling side would reopen every link that its peer closed on purpose.
    return this.#leases.delete(peer) ? [{ type: 'close', peer }] : [];
  }

  #poll(
    wantedPeers: ReadonlySet<string>,
    openPeers: ReadonlySet<string>,
    nowUs: number,
  ): readonly LinkLeaseEffect[] {
    this.#wantedPeers = wantedPeers;
    const effects: LinkLeaseEffect[] = [];
    for (const peer of this.#leases.keys()) if (!openPeers.has(peer)) this.#leases.delete(peer);
    for (const peer of wantedPeers) {
      if (!openPeers.has(peer)) effects.push({ type: 'open', peer });
      const lease = this.#leaseOf(peer, nowUs);
      lease.lastWantedUs = nowUs;
      if (nowUs < lease.renewAtUs) continue;
      lease.renewAtUs = nowUs + RENEW_INTERVAL_US;
      if (lease.unreachableAtUs === null) effects.push({ type: 'keep', peer });
    }
    for (const peer of openPeers) {
      if (nowUs - this.#leaseOf(peer, nowUs).lastWantedUs < IDLE_LINK_LINGER_US) continue;
      this.#leases.delete(peer);
      effects.push({ type: 'close', peer });
    }
    return effects;
  }

  #leaseOf(peer: string, nowUs: number): LinkLease {
    const lease = this.#leases.get(peer) ?? {
      lastWantedUs: nowUs,
      renewAtUs: nowUs,
      unreachableAtUs: nowUs + CONNECT_TIMEOUT_US,
    };
    this.#leases.set(peer, lease);
    return lease;
  }
}
