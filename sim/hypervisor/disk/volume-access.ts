/**
 * What stands between the hosts and a shared volume: a write cache on each host that QEMU never
 * flushes, or Ceph's lock, which outlives its holder.
 */
import type { World } from '../../world/world.ts';
import type { SimImage } from './image.ts';
import { SHARED_VOLUME } from './storage.ts';
import type { VolumeClient } from './storage-link.ts';

const KINDS = ['direct', 'cached', 'ceph'] as const;
export type AccessKind = (typeof KINDS)[number];
/** How long Ceph waits for a silent client. */
const WATCH_US = 30_000_000;

const accesses = new WeakMap<SimImage, VolumeAccess>();

export function accessOf(image: SimImage, world: World): VolumeAccess {
  const access = accesses.get(image) ?? new VolumeAccess(image, world);
  accesses.set(image, access);
  return access;
}

export class VolumeAccess {
  kind: AccessKind = 'direct';
  /** The holder of Ceph's lock. */
  holder: VolumeClient | null = null;
  readonly #world: World;
  /** By host, the blocks that only its cache holds. */
  readonly #cached = new Map<string, Set<number>>();

  constructor({ path }: SimImage, world: World) {
    this.#world = world;
    if (path.startsWith(SHARED_VOLUME))
      this.kind = KINDS[world.random('volume access').below(KINDS.length)] ?? 'direct';
  }

  /** The worst case for a migration: a guest writes too late to take the lock from a live holder. */
  written(process: VolumeClient, block: number): void {
    if (this.holder === null || this.#hasExpired(this.holder)) this.holder = process;
    if (this.kind !== 'cached') return;
    this.#cached.set(
      process.host,
      (this.#cached.get(process.host) ?? new Set<number>()).add(block),
    );
  }

  flush(host: string): void {
    this.#cached.delete(host);
  }

  /** Why `reader` would see old data. Null if it would not. */
  staleness(reader: string): string | null {
    const [host, blocks = []] = [...this.#cached].find(([each]) => each !== reader) ?? [];
    const [block] = blocks;
    return host === undefined
      ? null
      : `lacks block ${block}, which is still in the cache of ${host}`;
  }

  /** Whether `process` gets the lock now. The checker `handover` finds a source that cannot answer. */
  requestLock(process: VolumeClient): boolean {
    const holder = this.holder ?? process;
    const isSilent = holder.silentSinceUs !== null;
    if (isSilent && holder.isAlive && !holder.block.isUntraceable)
      this.#world.violate('handover', `${holder.vm} is frozen on ${holder.host} with Ceph's lock`);
    if (!isSilent || this.#hasExpired(holder)) this.holder = process;
    return this.holder === process;
  }

  #hasExpired({ silentSinceUs }: VolumeClient): boolean {
    return silentSinceUs !== null && this.#world.nowUs >= silentSinceUs + WATCH_US;
  }
}
