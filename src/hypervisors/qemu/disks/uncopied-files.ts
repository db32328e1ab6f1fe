import type { OutgoingOptions } from '../../../ports/hypervisor.ts';
import { asDefinition } from '../../vmm/definition.ts';
import { readDiskParameters } from '../../vmm/disk-parameters.ts';
import { filesOfDrives } from '../../vmm/disks/references.ts';

/** The files of the drives that a migration does not copy, as the source describes them. */
export function uncopiedFiles({
  launch = {},
  disks = [],
}: Pick<OutgoingOptions, 'launch' | 'disks'>): readonly string[] {
  const copied = readDiskParameters({ launch, disks }).copied.map(({ nodeName }) => nodeName);
  const drives = asDefinition(launch['vm'])?.drives ?? [];
  return filesOfDrives(drives.filter(({ medium }) => medium && !copied.includes(medium.nodeName)));
}
