/** The disk ports of a simulated host. */

import type { DiskHost, ProcessDisks } from '../../../src/ports/vmm/disk-host.ts';
import type { TargetImage } from '../../../src/ports/vmm/disk-images.ts';
import { compactDigestRun } from '../../../src/protocols/migration/digest-runs.ts';
import { blockCountOf } from '../../../src/protocols/vmm/disks/copied-disks.ts';
import { succeeded } from '../../../src/util/errors.ts';
import { attempt } from '../../../src/util/steps.ts';
import type { GuestProcess } from '../guest-process.ts';
import type { HostGuests } from '../host-guests.ts';
import { existing, simImageFiles } from './files.ts';
import type { SimImage } from './image.ts';
import { SimDiskReader } from './reader.ts';
import { agentImageRecords, imageRecordsOf } from './records.ts';
import { type HostStorage, storageOf } from './storage.ts';
import { receiveSurvey, sendSurvey } from './surveys.ts';
import { simVolumeHost } from './volumes.ts';
import { SimDiskWriter } from './writer.ts';

export function simDiskHost(guests: HostGuests): DiskHost {
  const storage = storageOf(guests.host);
  return {
    files: simImageFiles(guests),
    volumes: simVolumeHost(guests.host),
    records: agentImageRecords(guests.host),
    openReader: (disk, lane, socketPath) => new SimDiskReader(guests, disk, lane, socketPath),
    openSourceImage: ({ file }, digestKey) => ({
      digests: (firstPage, pageCount, done) =>
        guests.answer(done, () => {
          return attempt(() => [
            compactDigestRun(existing(storage, file).digests(firstPage, pageCount, digestKey)),
          ]);
        }),
      close: (done) => guests.answer(done, () => succeeded(undefined)),
    }),
    openWriter: (target, digestKey, done) =>
      guests.answer(done, () => {
        checkUnused(guests, target);
        checkMarked(guests, target);
        return attempt(() => new SimDiskWriter(guests, imageOf(target, storage), digestKey));
      }),
    sendReadySignal: (lane, done) => sendSurvey(lane, new Uint8Array(0), done),
    awaitReadySignal: (lane, done) =>
      receiveSurvey(guests, lane, (cue) => done(cue.ok ? succeeded(undefined) : cue)),
  };
}

export function simProcessDisks({ block, reference }: GuestProcess): ProcessDisks {
  const socketPath = `${reference.socketPath}-nbd`;
  return {
    socketPath,
    hasNbdSocket: () => block.serverPath === socketPath,
    openFiles: () => block.images.flatMap(({ chain }) => chain.map(({ path }) => path)),
  };
}

/** Follows the volume, under whichever path and on whichever host a VM has it. */
function checkUnused({ host, world }: HostGuests, { file, hasMedium }: TargetImage): void {
  const volume = hasMedium ? null : storageOf(host).find(file);
  for (const { vm, runner } of world.log.vms.values()) {
    if (volume === null || !runner?.block.images.some(({ chain }) => chain.includes(volume)))
      continue;
    host.world.violate(
      'last-write',
      `a disk is copied onto ${file} of ${host.name}, where ${vm} has its data`,
    );
  }
}

function checkMarked({ host }: HostGuests, { file, holds }: TargetImage): void {
  if (holds === 'medium' || storageOf(host).find(file) === null) return;
  if (imageRecordsOf(host).recordsOfFiles([file])[0]?.state === 'arriving') return;
  host.world.violate(
    'host/marks-images',
    `${host.name} writes to ${file} without marking it incomplete`,
  );
}

function imageOf({ disk, file, holds, base }: TargetImage, storage: HostStorage): SimImage {
  if (holds !== 'zeros' || disk.format === 'raw') return existing(storage, file);
  const backing = base === null ? null : storage.find(base.file);
  return storage.rewrite({ path: file, format: 'qcow2', pageCount: blockCountOf(disk), backing });
}
