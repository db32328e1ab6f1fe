/**
 * Refuses to start or adopt a VM with a stale image. An image that a VM migrated away from, or that
 * arrived only partly, lacks writes.
 */

import { resolve } from 'node:path';
import { openFdPathsOf } from '../../../process/find.ts';
import { readCommandLine } from '../../../vmm/command-line.ts';
import { ImageRecords } from '../../../vmm/disks/images/records.ts';
import { refuseStaleImages } from '../../../vmm/disks/real-images.ts';
import { refuseHiddenOpenFiles } from '../../checks/open-files.ts';
import { nodeSettings } from '../../launch/block-nodes.ts';
import { driveSettings } from '../../launch/drive-names.ts';

/**
 * Throws if QEMU's arguments name an out-of-date disk image. Call it before QEMU starts, so that
 * such an image is never modified.
 */
export async function refuseStaleImagesInArgs(
  dataDir: string,
  vm: string,
  args: readonly string[],
): Promise<void> {
  const texts = readCommandLine(args).flatMap((option) => {
    return (nodeSettings(option) ?? driveSettings(option))?.texts() ?? [];
  });
  new ImageRecords(dataDir).requireReadable(vm);
  await refuseStaleImages(
    dataDir,
    texts.map((text) => resolve(text)),
  );
}

/**
 * Throws if a running QEMU has an out-of-date disk image open. This also covers files that no
 * argument names, such as backing files.
 */
export async function refuseStaleOpenImages(
  dataDir: string,
  vm: string,
  pid: number,
): Promise<void> {
  if (new ImageRecords(dataDir).of(vm).some(({ state }) => state !== 'here'))
    await refuseHiddenOpenFiles(vm, pid);
  await refuseStaleImages(dataDir, openFdPathsOf(pid) ?? []);
}

/**
 * Throws if a destination QEMU has opened an image that became out of date when its VM migrated
 * away. Partly copied images are allowed here, because the incoming migration is still filling
 * them.
 */
export async function refuseStaleDestinationImages(dataDir: string, pid: number): Promise<void> {
  await refuseStaleImages(dataDir, openFdPathsOf(pid) ?? [], ['left']);
}
