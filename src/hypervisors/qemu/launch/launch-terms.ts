/**
 * Everything that a source tells its destination about a VM. `readDestinationTerms` validates it on
 * arrival.
 */
import type { RemarkList } from '../../../protocols/migration/remarks.ts';
import { readRamBlocks } from '../checks/ram-blocks.ts';
import type { VmDefinition } from '../definition.ts';
import { folderOf } from '../find-process.ts';
import { placed, readDefinition } from '../inventory.ts';
import { portableArguments } from '../launch-arguments.ts';
import { tapLinkOf } from '../network/attachment.ts';
import { expectAttachments } from '../network/older-hosts.ts';
import { readAttachments } from '../network/read-attachments.ts';
import type { Qmp } from '../qmp.ts';
import type { QemuRecord } from '../run-directory.ts';
import { destinationArguments } from './destination-arguments.ts';
import { readNetworks, tapsInOrder } from './networks.ts';

/**
 * The VM's configuration as sent to the destination. The caller adds the CPU and the lists of
 * copied and shared disks.
 */
export interface LaunchTerms extends Readonly<Record<string, unknown>> {
  readonly args: readonly string[];
  readonly vm: VmDefinition;
  readonly sharedDisks: readonly string[];
}

export async function describeLaunch(
  qmp: Qmp,
  pid: number,
  { args: argv, sharedDisks, monitors = [] }: QemuRecord,
  remarks: RemarkList,
): Promise<LaunchTerms> {
  const folder = folderOf(pid);
  const [vm, networks, ramBlocks] = await Promise.all([
    readDefinition(qmp, folder),
    readNetworks(qmp),
    readRamBlocks(qmp),
  ]);
  const args = await destinationArguments({ qmp, vm, args: argv, folder, networks, pid, remarks });
  const attachments = await readAttachments(tapsInOrder(networks, argv), pid);
  expectAttachments(attachments, remarks);
  const shared = sharedDisks.map((disk) => placed(disk, folder));
  return {
    args: portableArguments(args, null),
    sharedDisks: shared,
    folder,
    vm,
    monitors,
    attachments,
    taps: attachments.map(tapLinkOf),
    ramBlocks,
    awaitsStart: true,
  };
}
