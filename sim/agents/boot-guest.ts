/** Starts a new VM's process on a simulated host, and hands it to the shipped driver. */
import type { Guest } from '../../src/ports/hypervisor.ts';
import { refuseStale } from '../../src/protocols/vmm/disks/records.ts';
import { type Completion, outcomeOf } from '../../src/util/errors.ts';
import { SimImageRecords } from '../hypervisor/disk/records.ts';
import { storageOf } from '../hypervisor/disk/storage.ts';
import type { GuestSpec, HostGuests } from '../hypervisor/host-guests.ts';
import { memoryGuestIn } from '../hypervisor/memory-hypervisor.ts';
import { PAUSE_CAUSE_NOTE } from '../hypervisor/qemu/process.ts';
import { SimQemu } from '../hypervisor/qemu/qemu.ts';
import { simQemuGuest } from '../hypervisor/source/guest.ts';

export function bootGuest(guests: HostGuests, spec: GuestSpec, done: Completion<Guest>): void {
  const booted = outcomeOf(() => {
    const { host } = guests;
    const images = (spec.diskFiles ?? []).flatMap(
      (file) => storageOf(host).find(file)?.chain ?? [],
    );
    refuseStale(
      new SimImageRecords(host),
      images.map(({ path }) => path),
    );
    const process = guests.start(spec);
    process.fill();
    process.setRunning(true);
    if (!(process instanceof SimQemu)) return memoryGuestIn(guests, process);
    // Like the real launcher, record that a pause of this VM is not caused by a migration.
    process.notes.set(PAUSE_CAUSE_NOTE, 'own');
    return simQemuGuest(guests, process);
  });
  done(booted);
}
