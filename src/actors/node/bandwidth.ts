/**
 * The bandwidth limit of each link, in bytes per second. 0 is unlimited. All migrations on a link share one token
 * bucket, so the lowest limit wins: the link's own, any migration's, or the CPU cap.
 */

import { isLowLimit } from '../../protocols/link/send-policy.ts';
import type { NodeView } from '../view/view.ts';
import type { LinkTable } from './links.ts';

interface MigrationLimit {
  readonly peer: string;
  readonly bytesPerSec: number;
}

export class BandwidthTable {
  readonly #view: NodeView;
  readonly #links: LinkTable;
  /** The limit for peers without a limit of their own. */
  readonly #default: number;
  readonly #ofPeer = new Map<string, number>();
  readonly #ofMigration = new Map<string, MigrationLimit>();
  /** Migrations that began uncompressed. Compression would make a large VM's copy start over. */
  readonly #begunRaw = new Set<string>();
  readonly #cpuCaps = new Map<string, number>();

  constructor(view: NodeView, links: LinkTable, defaultBytesPerSec: number) {
    this.#view = view;
    this.#links = links;
    this.#default = defaultBytesPerSec;
  }

  /** Sets the bandwidth limit for a peer. It is kept across disconnections. */
  setPeer(peer: string, bytesPerSec: number): void {
    this.#ofPeer.set(peer, bytesPerSec);
    this.apply(peer);
  }

  setMigration(migrationId: string, peer: string, bytesPerSec: number): void {
    const isNew = !this.#ofMigration.has(migrationId);
    this.#ofMigration.set(migrationId, { peer, bytesPerSec });
    if (isNew && !this.#compresses(peer)) this.#begunRaw.add(migrationId);
    this.apply(peer);
  }

  forget(migrationId: string): void {
    const limit = this.#ofMigration.get(migrationId);
    if (limit === undefined) return;
    this.#ofMigration.delete(migrationId);
    this.#begunRaw.delete(migrationId);
    this.apply(limit.peer);
  }

  setCpuCap(peer: string, bytesPerSec: number): void {
    if ((this.#cpuCaps.get(peer) ?? 0) === bytesPerSec) return;
    this.#cpuCaps.set(peer, bytesPerSec);
    this.apply(peer);
  }

  /** Follows migrations that began or ceased to hold, which changes whose limits count. */
  review(): void {
    for (const { peer } of this.#ofMigration.values()) {
      if (this.#effective(peer) !== this.#view.bandwidth.get(peer)) this.apply(peer);
    }
  }

  apply(peer: string): void {
    const bytesPerSec = this.#effective(peer);
    this.#view.bandwidth.set(peer, bytesPerSec);
    this.#links.setMaxBandwidth(peer, { bytesPerSec, compresses: this.#compresses(peer) });
  }

  /** The CPU cap does not count, because compression would lower it further. */
  #compresses(peer: string): boolean {
    const onLink = this.#migrationsTo(peer);
    if (onLink.length === 0 || onLink.some(([id]) => this.#begunRaw.has(id))) return false;
    return isLowLimit(this.#operatorsLimit(peer));
  }

  #migrationsTo(peer: string): readonly [string, MigrationLimit][] {
    return [...this.#ofMigration].filter(([, limit]) => limit.peer === peer);
  }

  #operatorsLimit(peer: string): number {
    const limits = [this.#ofPeer.get(peer) ?? this.#default];
    const onLink = this.#migrationsTo(peer);
    // The low limit of a held migration must not slow down the others for hours.
    const active = onLink.filter(([migrationId]) => !this.#view.isHolding(migrationId));
    for (const [, limit] of active.length > 0 ? active : onLink) limits.push(limit.bytesPerSec);
    return limits.reduce(lowestLimit);
  }

  #effective(peer: string): number {
    return lowestLimit(this.#operatorsLimit(peer), this.#cpuCaps.get(peer) ?? 0);
  }
}

/** The stricter of two bandwidth limits in bytes per second, where 0 means unlimited. */
export function lowestLimit(one: number, other: number): number {
  return Math.min(one || other, other || one);
}
