/** What the operator of the scenario `migration` does with disks. */
import type { SimHost } from '../../world/host.ts';
import type { HostGuests } from '../host-guests.ts';
import { storageOf } from './storage.ts';

const DISK_PAGES = 16;
/** Seldom, because a disk that has become an overlay never gets a home bitmap again. */
const SNAPSHOT_EVERY = 23;
const SOON_US = [0, 300_000] as const;

/** Gives a VM that boots a new local disk, and returns its file. */
export function installDisk(host: SimHost, vm: string): string {
  storageOf(host).lastWrites.forget(vm);
  return storageOf(host).install(`/images/${vm}.raw`, DISK_PAGES).path;
}

/** Sometimes takes a live snapshot, which may meet any step of the migration `id`. */
export function maybeSnapshot(guests: HostGuests, vm: string, id: number): void {
  if (id % SNAPSHOT_EVERY !== 0) return;
  guests.later(SOON_US, () => {
    const qemu = guests.living.find((process) => process.vm === vm && process.isExecuting);
    if (qemu?.block.drives.has('vda') !== true) return;
    const isMigrating = qemu.block.serverPath !== null;
    guests.host.world.sometimes('a snapshot was taken during a migration', isMigrating);
    qemu.catchUp();
    qemu.block.snapshot('vda', `/images/${vm}-snapshot-${id}.qcow2`);
  });
}
