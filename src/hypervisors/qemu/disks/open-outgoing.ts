/** Opens the move of a VM with those of its disks that go along. */
import type { OutgoingMigration, OutgoingOptions } from '../../../ports/hypervisor.ts';
import { promised } from '../../../util/promised.ts';
import type { QemuGuest } from '../guest.ts';
import { DiskSender } from './disk-sender.ts';
import { startDiskServer, stopDiskServer } from './disk-server.ts';
import { type CopiedDisk, readDiskTerms, readOffers } from './disk-terms.ts';
import { OutgoingWithDisks } from './outgoing.ts';
import { laneOf } from './page-batches.ts';

export async function openOutgoing(
  guest: QemuGuest,
  options: OutgoingOptions,
  openMemory: () => Promise<OutgoingMigration>,
): Promise<OutgoingMigration> {
  const terms = readDiskTerms(options);
  const offers = readOffers(options.endpoint, terms);
  await promised<void>((done) => guest.checkUnchanged(options.launch, done));
  const qmp = await guest.qmp();
  const socketPath = await startDiskServer(qmp, guest.runDirectory);
  const senders: DiskSender[] = [];
  try {
    for (const [index, offer] of offers.entries()) {
      const disk = terms.copied[index] as CopiedDisk;
      senders.push(new DiskSender({ qmp, disk, offer, socketPath, lane: laneOf(options, index) }));
    }
    return new OutgoingWithDisks({
      memory: await openMemory(),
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
