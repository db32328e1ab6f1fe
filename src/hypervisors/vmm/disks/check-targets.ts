/**
 * The dry run for disks: throws any error that a real migration would get for them, and changes
 * nothing.
 */

import { constants } from 'node:fs';
import type { GuestDescription } from '../../../ports/hypervisor.ts';
import type { TargetImage } from '../../../ports/vmm/disk-images.ts';
import type { DiskSpace } from '../../../ports/warnings.ts';
import { dataDirectorySpace } from '../../../protocols/vmm/disks/space.ts';
import { toDwcpError, toPromise } from '../../../util/promised.ts';
import { runSteps } from '../../../util/steps.ts';
import { storage } from '../../storage/storage.ts';
import { realVolumeHost } from '../volumes/host.ts';
import { HASH_TIMEOUT_MS, requireSameFiles } from './contents/same-files.ts';
import { chooseTargetImages, toTargetStorageError } from './prepare-incoming.ts';
import { awaitDecision, realImageStore } from './real-images.ts';
import { examineTargets, type TargetImageFindings } from './target-evidence.ts';

/** Returns what the disks would take of the data directory. Null if none is copied. */
export async function checkTargets(
  dataDir: string,
  description: GuestDescription,
  reservedTargets: readonly TargetImage[] = [],
  keepsSourcePaths = false,
): Promise<DiskSpace | null> {
  const { launch } = await requireSameFiles(description, HASH_TIMEOUT_MS.dryRun);
  const diskParameters = launch.disks;
  const host = { ...realImageStore(dataDir), volumes: realVolumeHost() };
  const examineSteps = examineTargets(host, diskParameters.copied, description, keepsSourcePaths);
  const targetFindings = await toPromise<TargetImageFindings>((done) =>
    runSteps(host.volumes.clock, examineSteps, done),
  );
  // A dry run has no ownership epoch, so use 0. The epoch only affects which blocks would be sent,
  // not whether a destination image is usable.
  const migration = {
    vm: description.name,
    epoch: 0,
    otherMigrationTargets: reservedTargets,
    keepsSourcePaths,
  };
  try {
    const targets = await awaitDecision(host, (view) =>
      chooseTargetImages(diskParameters, targetFindings, view, migration),
    );
    for (const { file, hasMedium } of targets) {
      await storage.access(
        await storage.nearestExisting(file),
        hasMedium ? constants.R_OK : constants.W_OK,
      );
    }
    if (targets.length === 0) return null;
    return await awaitDecision(host, (view) =>
      dataDirectorySpace(targets, { ...view, ...migration }),
    );
  } catch (error) {
    throw toTargetStorageError(toDwcpError(error));
  }
}
