/** The simulated operator's disk actions in the `migration` scenario. */
import type { SimHost } from '../../world/world.ts';
import type { HostGuests } from '../host-guests.ts';
import { storageOf } from './storage.ts';

const DISK_PAGES = 16;
/**
 * Snapshots are rare, because an overlay never gets a home bitmap (the record of writes that speeds
 * up a migration back).
 */
const SNAPSHOT_EVERY = 23;
const SOON_US = [0, 300_000] as const;

/** Creates a new local disk for a booting VM, and returns its path. */
export function installDisk(host: SimHost, vm: string): string {
  storageOf(host).lastWrites.forget(vm);
  return storageOf(host).install(`/images/${vm}.raw`, DISK_PAGES).path;
}

/**
 * Sometimes takes a live snapshot after a random delay, so that it can hit any step of migration
 * `id`.
 */
export function maybeSnapshot(guests: HostGuests, vm: string, id: number): void {
  if (id % SNAPSHOT_EVERY !== 0) return;
  guests.later(SOON_US, () => {
    const qemu = guests.liveProcesses.find((process) => process.vm === vm && process.isExecuting);
    if (qemu?.block.drives.has('vda') !== true) return;
    const isMigrating = qemu.block.serverPath !== null;
    guests.host.world.sometimes('a snapshot was taken during a migration', isMigrating);
    qemu.catchUp();
    qemu.block.snapshot('vda', `/images/${vm}-snapshot-${id}.qcow2`);
  });
}
