/**
 * The bandwidth limit of each link, in bytes per second. 0 is unlimited. All migrations on a link share one token
 * bucket, so the lowest limit wins: the link's own, any migration's, or the CPU cap.
 */

import type { NodeView } from '../view/view.ts';
import type { LinkTable } from './links.ts';

interface MigrationBandwidthLimit {
  readonly peer: string;
  readonly bytesPerSec: number;
}

export class BandwidthTable {
  readonly #view: NodeView;
  readonly #links: LinkTable;
  /** The limit for peers without a limit of their own. */
  readonly #defaultBytesPerSec: number;
  readonly #limitByPeer = new Map<string, number>();
  readonly #limitByMigration = new Map<string, MigrationBandwidthLimit>();
  readonly #cpuBandwidthCapByPeer = new Map<string, number>();

  constructor(view: NodeView, links: LinkTable, defaultLimitBytesPerSec: number) {
    this.#view = view;
    this.#links = links;
    this.#defaultBytesPerSec = defaultLimitBytesPerSec;
  }

  /** Sets the bandwidth limit for a peer. It is kept across disconnections. */
  setPeerLimit(peer: string, bytesPerSec: number): void {
    this.#limitByPeer.set(peer, bytesPerSec);
    this.apply(peer);
  }

  hasMigrationTo(peer: string): boolean {
    return [...this.#limitByMigration.values()].some((limit) => limit.peer === peer);
  }

  setMigrationLimit(migrationId: string, peer: string, bytesPerSec: number): void {
    this.#limitByMigration.set(migrationId, { peer, bytesPerSec });
    this.apply(peer);
  }

  forget(migrationId: string): void {
    const limit = this.#limitByMigration.get(migrationId);
    if (limit === undefined) return;
    this.#limitByMigration.delete(migrationId);
    this.apply(limit.peer);
  }

  setCpuBandwidthCap(peer: string, bytesPerSec: number): void {
    if ((this.#cpuBandwidthCapByPeer.get(peer) ?? 0) === bytesPerSec) return;
    this.#cpuBandwidthCapByPeer.set(peer, bytesPerSec);
    this.apply(peer);
  }

  /** Follows migrations that began or ceased to hold, which changes whose limits count. */
  reapplyChangedLimits(): void {
    for (const { peer } of this.#limitByMigration.values()) {
      if (this.#effectiveLimit(peer) !== this.#view.bandwidthLimitByPeer.get(peer))
        this.apply(peer);
    }
  }

  apply(peer: string): void {
    const bytesPerSec = this.#effectiveLimit(peer);
    this.#view.bandwidthLimitByPeer.set(peer, bytesPerSec);
    const configuredBytesPerSec = this.#configuredLimit(peer);
    this.#links.setMaxBandwidth(peer, {
      bytesPerSec,
      configuredBytesPerSec,
    });
  }

  #configuredLimit(peer: string): number {
    const limits = [this.#limitByPeer.get(peer) ?? this.#defaultBytesPerSec];
    const migrationsOnLink = [...this.#limitByMigration].filter(([, limit]) => limit.peer === peer);
    // The low limit of a held migration must not slow down the others for hours.
    const active = migrationsOnLink.filter(([migrationId]) => !this.#view.isHolding(migrationId));
    for (const [, limit] of active.length > 0 ? active : migrationsOnLink)
      limits.push(limit.bytesPerSec);
    return limits.reduce(lowestLimit);
  }

  #effectiveLimit(peer: string): number {
    return lowestLimit(this.#configuredLimit(peer), this.#cpuBandwidthCapByPeer.get(peer) ?? 0);
  }
}

/** The stricter of two bandwidth limits in bytes per second, where 0 means unlimited. */
export function lowestLimit(one: number, other: number): number {
  return Math.min(one || other, other || one);
}
