/**
 * What stands between the hosts and a shared volume: a write cache on each host that QEMU never
 * flushes, or Ceph's lock, which outlives its holder.
 */
import type { HandoverStorageControl } from '../../../src/ports/storage-handover.ts';
import { DwcpError, failed, succeeded } from '../../../src/util/errors.ts';
import type { World } from '../../world/world.ts';
import type { GuestProcess } from '../guest-process.ts';
import type { HostGuests } from '../host-guests.ts';
import type { SimImage } from './image.ts';
import { SHARED_VOLUME } from './storage.ts';

const KINDS = ['direct', 'cached', 'ceph'] as const;
export type AccessKind = (typeof KINDS)[number];
/** How long Ceph waits for a silent client. */
const WATCH_US = 30_000_000;
const FLUSH_US = [100, 50_000] as const;

const accesses = new WeakMap<SimImage, VolumeAccess>();

export function accessOf(image: SimImage, world: World): VolumeAccess {
  const access = accesses.get(image) ?? new VolumeAccess(image, world);
  accesses.set(image, access);
  return access;
}

export class VolumeAccess {
  kind: AccessKind = 'direct';
  /** The holder of Ceph's lock. */
  holder: GuestProcess | null = null;
  readonly #world: World;
  /** By host, the blocks that only its cache holds. */
  readonly #cached = new Map<string, Set<number>>();

  constructor({ path }: SimImage, world: World) {
    this.#world = world;
    if (path.startsWith(SHARED_VOLUME))
      this.kind = KINDS[world.random('volume access').below(KINDS.length)] ?? 'direct';
  }

  /** The worst case for a migration: a guest writes too late to take the lock from a live holder. */
  written(process: GuestProcess, block: number): void {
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
  requestLock(process: GuestProcess): boolean {
    const holder = this.holder ?? process;
    const isSilent = holder.silentSinceUs !== null;
    if (isSilent && holder.isAlive && !holder.block.isUntraceable)
      this.#world.violate('handover', `${holder.vm} is frozen on ${holder.host} with Ceph's lock`);
    if (!isSilent || this.#hasExpired(holder)) this.holder = process;
    return this.holder === process;
  }

  #hasExpired({ silentSinceUs }: GuestProcess): boolean {
    return silentSinceUs !== null && this.#world.nowUs >= silentSinceUs + WATCH_US;
  }
}

export function simProcessStorage(
  guests: HostGuests,
  processOf: () => GuestProcess,
): HandoverStorageControl {
  const { world, name } = guests.host;
  const refusal = (what: string) => failed<void>(new DwcpError('ERR_DWCP_STORAGE', what));
  return {
    resolve: (file) => file,
    flush: (files, done) =>
      guests.later(FLUSH_US, () => {
        if (world.buggify('shared storage fails a flush')) return done(refusal('cannot flush'));
        processOf().catchUp();
        for (const { image, access } of processOf().block.nodes)
          if (files.includes(image.path)) access.flush(name);
        done(succeeded(undefined));
      }),
    requireAnswers: (done) => guests.answer(done, () => succeeded(undefined)),
    // Far less than in reality, so that a run has time for many migrations.
    cephStaleClientMs: 500,
    hasCephClient: () => processOf().block.nodes.some(({ access }) => access.kind === 'ceph'),
    thawCephClientOnly: (done) => {
      const process = processOf();
      const isRefused = world.buggify("Ceph's threads cannot be traced");
      process.block.isUntraceable = isRefused;
      if (!isRefused && process.isAlive) process.silentSinceUs = null;
      guests.answer(done, () => (isRefused ? refusal('ptrace') : succeeded(undefined)));
    },
  };
}
