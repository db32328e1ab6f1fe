/** Makes the targets of the disks that a VM brings along, and its twin with them. */
import { constants, existsSync } from 'node:fs';
import { access } from 'node:fs/promises';
import { dirname } from 'node:path';
import type {
  GuestDescription,
  IncomingGuest,
  IncomingOptions,
} from '../../../ports/hypervisor.ts';
import type { IncomingQemu } from '../../../ports/qemu/launch.ts';
import { DwcpError } from '../../../util/errors.ts';
import { promised } from '../../../util/promised.ts';
import { DiskReceiver } from './disk-receiver.ts';
import { concernsDestination, readDiskTerms } from './disk-terms.ts';
import { claim, unclaim } from './images/claims.ts';
import { isDevice } from './images/files.ts';
import { type OpenTarget, openTarget } from './images/open-image.ts';
import type { ImageHost } from './images/qcow2-server.ts';
import { ImageRecords } from './images/records.ts';
import { chooseTargets, lookFor } from './images/targets.ts';
import { IncomingWithDisks } from './incoming.ts';
import { proveShared } from './shared-storage.ts';
import { type PlacedImage, withImages } from './twin-images.ts';

export async function prepareWithDisks(
  host: ImageHost,
  options: IncomingOptions,
  prepareTwin: (options: IncomingOptions) => Promise<IncomingQemu>,
): Promise<IncomingGuest> {
  const { description, migrationId, epoch } = options;
  const terms = readDiskTerms(description);
  if (!concernsDestination(terms)) return prepareTwin(options);
  const records = new ImageRecords(host.dataDir);
  const arrival = { records, vm: description.name, migrationId, epoch };
  const undo: (() => Promise<void>)[] = [];
  try {
    terms.shared.forEach(proveShared);
    const coming = await Promise.all(terms.copied.map((disk) => lookFor(disk, records)));
    // Choice and claim are one step, so that no other move takes the same target in between.
    const targets = chooseTargets(coming, arrival);
    for (const target of targets) {
      undo.push(async () => unclaim(target, arrival));
      claim(target, arrival);
    }
    const opened: OpenTarget[] = [];
    for (const target of targets) {
      const image = await openTarget({ ...host, digestKey: options.digestKey }, target);
      undo.push(() => image.close());
      opened.push(image);
    }
    const launch = withImages(description.launch, opened.map(placedImage));
    const memory = await prepareTwin({ ...options, description: { ...description, launch } });
    // The empty offer tells the source that its shared disks were proven.
    if (opened.length === 0)
      return Object.assign(memory, { endpoint: { ...memory.endpoint, disks: [] } });
    undo.push(() => promised((gone) => memory.discard(gone)));
    const receivers = opened.map((image, index) => {
      const receiver = new DiskReceiver(image, index, options);
      undo.push(() => receiver.close());
      return receiver;
    });
    return new IncomingWithDisks({ memory, receivers, arrival, options });
  } catch (error) {
    for (const step of undo.reverse()) await step().catch(() => {});
    throw error instanceof Error && 'syscall' in error ? unusable(error) : error;
  }
}

/** The refusals of a move, for a dry run: nothing is changed. */
export async function checkTargets(dataDir: string, description: GuestDescription): Promise<void> {
  const { copied, shared } = readDiskTerms(description);
  const records = new ImageRecords(dataDir);
  shared.forEach(proveShared);
  const coming = await Promise.all(copied.map((disk) => lookFor(disk, records)));
  // Any epoch will do: the epoch selects the blocks to send, and never makes a target unfit.
  const arrival = { records, vm: description.name, migrationId: '', epoch: 0 };
  for (const { file, hasMedium } of chooseTargets(coming, arrival)) {
    let nearest = file;
    while (!existsSync(nearest)) nearest = dirname(nearest);
    await access(nearest, hasMedium ? constants.R_OK : constants.W_OK).catch((error: Error) => {
      throw unusable(error);
    });
  }
}

function placedImage({
  target: { disk, file, isOversized },
  backingFiles,
}: OpenTarget): PlacedImage {
  return {
    sourceFile: disk.file,
    file,
    format: disk.format,
    isDevice: isDevice(file),
    limitBytes: isOversized ? disk.sizeBytes : null,
    backingFiles,
  };
}

function unusable(cause: Error): DwcpError {
  return new DwcpError('ERR_DWCP_STORAGE', `the target of a disk: ${cause.message}`, {
    cause,
    hint: "The destination's agent must be able to write there; --disk NAME=PATH names another place.",
  });
}
