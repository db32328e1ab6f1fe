/** The start of a simulated QEMU that waits for a guest. */
import type { IncomingOptions } from '../../src/ports/hypervisor.ts';
import { assert } from '../../src/util/assert.ts';
import type { SimRamFile } from './direct/ram-file.ts';
import { storageOf } from './disk/storage.ts';
import type { HostGuests } from './host-guests.ts';
import { PAGE_BYTES } from './memory.ts';
import { QemuGuestModel } from './qemu-guest.ts';
import { QemuProcess } from './qemu-process.ts';

/** The twin is killed when `open` throws. */
export function withTwin<T>(
  guests: HostGuests,
  { description, epoch }: IncomingOptions,
  ram: SimRamFile | null,
  open: (twin: QemuGuestModel) => T,
): T {
  const pageCount = description.memoryBytes / PAGE_BYTES;
  const vm = description.name;
  const diskFiles = (description.disks ?? []).map(({ name, sizeBytes }) => {
    const image = { path: `/images/${vm}-${name}.raw`, pageCount: sizeBytes / PAGE_BYTES };
    return storageOf(guests.host).create({ ...image, format: 'raw' }).path;
  });
  const process = guests.start({ kind: 'qemu', vm, pageCount, diskFiles, ram, epoch });
  assert(process instanceof QemuProcess, 'a QEMU was started');
  process.listen();
  try {
    return open(new QemuGuestModel(guests, process));
  } catch (error) {
    process.kill();
    throw error;
  }
}
