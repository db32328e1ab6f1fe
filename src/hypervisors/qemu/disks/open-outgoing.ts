/** Opens the move of a VM with those of its disks that go along. */
import type { OutgoingMigration, OutgoingOptions } from '../../../ports/hypervisor.ts';
import { promised } from '../../../util/promised.ts';
import type { QemuGuest } from '../guest.ts';
import { openQemuOutgoing } from '../stream/outgoing.ts';
import { DiskSender } from './disk-sender.ts';
import { startDiskServer, stopDiskServer } from './disk-server.ts';
import { type CopiedDisk, readDiskTerms, readOffers } from './disk-terms.ts';
import { KeptDisks } from './kept-disks.ts';
import { OutgoingWithDisks } from './outgoing.ts';
import { laneOf } from './page-batches.ts';

export async function openOutgoing(
  guest: QemuGuest,
  options: OutgoingOptions,
): Promise<OutgoingMigration> {
  const terms = readDiskTerms(options);
  const offers = readOffers(options.endpoint, terms);
  if (offers.length === 0) return openMemory(guest, options);
  await guest.checkUnchanged(options.launch);
  const qmp = await guest.qmp();
  const socketPath = await startDiskServer(qmp, guest.runDirectory);
  const senders: DiskSender[] = [];
  try {
    for (const [index, offer] of offers.entries()) {
      const disk = terms.copied[index] as CopiedDisk;
      senders.push(new DiskSender({ qmp, disk, offer, socketPath, lane: laneOf(options, index) }));
    }
    return new OutgoingWithDisks({
      memory: await openMemory(guest, options),
      guest,
      qmp,
      senders,
      options,
    });
  } catch (error) {
    for (const sender of senders) sender.close();
    await stopDiskServer(qmp, guest.runDirectory).catch(() => {});
    throw error;
  }
}

async function openMemory(guest: QemuGuest, options: OutgoingOptions): Promise<OutgoingMigration> {
  const kept = await KeptDisks.index(options, guest.description.memoryBytes);
  try {
    // Naming ends with the rounds, because a refused name would add a round trip to the downtime.
    const onRoundsOver = (): void => kept.close();
    return await promised((done) => openQemuOutgoing(guest, { ...options, onRoundsOver }, done));
  } catch (error) {
    kept.close();
    throw error;
  }
}
