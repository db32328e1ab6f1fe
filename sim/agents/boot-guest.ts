/** Starts a new VM's process on a simulated host, and hands it to the shipped driver. */

import type { Guest } from '../../src/ports/hypervisor.ts';
import { checkImagesCurrent } from '../../src/protocols/vmm/disks/records.ts';
import type { Completion } from '../../src/util/errors.ts';
import { attempt } from '../../src/util/steps.ts';
import { agentImageRecords, imageRecordsOf } from '../hypervisor/disk/records.ts';
import { storageOf } from '../hypervisor/disk/storage.ts';
import type { GuestSpec, HostGuests } from '../hypervisor/host-guests.ts';
import { memoryGuestIn } from '../hypervisor/memory-hypervisor.ts';
import { SimQemu } from '../hypervisor/qemu/qemu.ts';
import { recordQemu } from '../hypervisor/qemu/run-directory.ts';
import { simQemuGuest } from '../hypervisor/source/guest.ts';

export function bootGuest(guests: HostGuests, spec: GuestSpec, done: Completion<Guest>): void {
  const booted = attempt(() => {
    const { host } = guests;
    const images = (spec.diskFiles ?? []).flatMap(
      (file) => storageOf(host).find(file)?.chain ?? [],
    );
    agentImageRecords(host).requireReadable(spec.vm);
    checkImagesCurrent(
      imageRecordsOf(host),
      images.map(({ path }) => path),
    );
    const process = guests.start(spec);
    if (process instanceof SimQemu) recordQemu(process, 'own');
    process.fill();
    process.setRunning(true);
    if (!(process instanceof SimQemu)) return memoryGuestIn(guests, process);
    return simQemuGuest(guests, process);
  });
  done(booted);
}
