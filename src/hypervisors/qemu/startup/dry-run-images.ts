/**
 * Creates empty placeholders for the disks that a migration would copy, so that a dry run can start
 * the destination QEMU too.
 */

import { truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { GuestDescription } from '../../../ports/hypervisor.ts';
import type { QemuLaunch } from '../../../ports/qemu/launch-data.ts';
import type { DestinationImage } from '../../../ports/vmm/disk-images.ts';
import { type ImageHost, Qcow2Server } from '../../vmm/disks/images/qcow2-server.ts';
import { withLocalImagePaths } from '../disks/placed-images.ts';

/**
 * Creates an empty sparse image in `directory` for each copied disk, and returns the VM's launch
 * description rewritten to use them. The caller removes `directory`. The images that a real migration
 * would write to are not touched.
 */
export async function withDryRunImages(
  host: ImageHost,
  description: GuestDescription<QemuLaunch>,
  directory: string,
): Promise<QemuLaunch> {
  const { copied } = description.launch.disks;
  if (copied.length === 0) return description.launch;
  const imageResults = await Promise.allSettled(
    copied.map(async (disk, index): Promise<DestinationImage> => {
      const { format, sizeBytes } = disk;
      const file = join(directory, `trial-${index}.${format}`);
      writeFileSync(file, '', { mode: 0o600 });
      if (format === 'raw') truncateSync(file, sizeBytes);
      else {
        const server = await Qcow2Server.start(host);
        await server.create(file, disk, null).finally(() => server.end());
      }
      const plainFileTraits = { isDevice: false, limitBytes: null, backingFiles: [] };
      return { sourceFile: disk.file, file, format, ...plainFileTraits };
    }),
  );
  // Throw a failure only now that every image creation has finished, so that no helper QEMU is left
  // running.
  const dryRunImages = imageResults.map((image) => {
    if (image.status === 'rejected') throw image.reason;
    return image.value;
  });
  return withLocalImagePaths(description.launch, dryRunImages);
}
