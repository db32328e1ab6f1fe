/** A disk with `share-rw=on` may have other writers, whom its copy would leave behind. */
import type { DriveDefinition } from '../../../ports/vmm/definition.ts';
import type { CopiedDisk } from '../../../ports/vmm/disk-parameters.ts';
import { filePathOfImageName } from '../../../protocols/vmm/disks/image-names.ts';
import { cannotCopyError } from '../../../protocols/vmm/disks/selection.ts';
import { nullIfQemuRefused } from '../../../protocols/vmm/machine.ts';
import type { QmpClient } from '../../vmm/qmp.ts';

export async function refuseCopyOfShareableDisks(
  qmp: QmpClient,
  drives: readonly DriveDefinition[],
  copied: readonly CopiedDisk[],
): Promise<void> {
  for (const { device: path, medium } of drives) {
    if (path === null || medium === null || medium.isReadOnly) continue;
    const disk = copied.find(({ file }) => file === filePathOfImageName(medium.file));
    // Some devices, such as flash, lack the property.
    if (disk && (await qmp.ask('qom-get', { path, property: 'share-rw' }).catch(nullIfQemuRefused)))
      throw cannotCopyError(disk.name, 'it has share-rw=on, so other VMs may write to it too');
  }
}
