import type { QemuLaunch } from '../../../ports/qemu/launch-data.ts';
import { filesOfDrives } from '../../vmm/disks/references.ts';

/** The files of the drives that a migration does not copy, as the source describes them. */
export function uncopiedFiles({ disks, vm: { drives } }: QemuLaunch): readonly string[] {
  const copied = disks.copied.map(({ nodeName }) => nodeName);
  return filesOfDrives(drives.filter(({ medium }) => medium && !copied.includes(medium.nodeName)));
}
