/**
 * Everything that a source tells its destination about a VM. `readDestinationTerms` validates it on
 * arrival.
 */

import { resolve } from 'node:path';
import type { RemarkList } from '../../../protocols/migration/remarks.ts';
import type { VmDefinition } from '../../vmm/definition.ts';
import { folderOf } from '../../vmm/find-process.ts';
import { placed, readDefinition } from '../../vmm/inventory.ts';
import type { QmpAsker } from '../../vmm/qmp.ts';
import { readRamBlocks } from '../checks/ram-blocks.ts';
import { withConfigFiles } from '../config-files.ts';
import { confinementOf, expectConfinement } from '../confinement/confinement.ts';
import { withCurrentDisplays } from '../consoles/listening.ts';
import { passwordWarnings } from '../consoles/passwords.ts';
import { createdFiles } from '../host-files/created-files.ts';
import { permissionsOf } from '../host-files/directories.ts';
import { pidFileOf } from '../host-files/pid-file.ts';
import { portableArguments } from '../launch-arguments.ts';
import { monitorPaths } from '../monitors.ts';
import type { Attachment } from '../network/attachment.ts';
import { readAttachments } from '../network/read-attachments.ts';
import type { QemuRecord } from '../run-directory.ts';
import { destinationArguments } from './destination-arguments.ts';
import { readNetworks, tapsInOrder } from './networks.ts';

/**
 * The VM's configuration as sent to the destination. The caller adds the CPU, the taps and the
 * lists of copied and shared disks.
 */
export interface LaunchTerms extends Readonly<Record<string, unknown>> {
  readonly args: readonly string[];
  readonly vm: VmDefinition;
  readonly sharedDisks: readonly string[];
}

export async function describeLaunch(
  qmp: QmpAsker,
  pid: number,
  { args: recorded, sharedDisks, monitors = [], pidFile: placedPidFile }: QemuRecord,
  remarks: RemarkList,
): Promise<LaunchTerms> {
  const folder = folderOf(pid);
  const argv = withConfigFiles(recorded, folder);
  const [vm, networks, ramBlocks] = await Promise.all([
    readDefinition(qmp, folder),
    readNetworks(qmp),
    readRamBlocks(qmp),
  ]);
  const args = await destinationArguments({ qmp, vm, args: argv, folder, networks, pid, remarks });
  const confinement = await confinementOf(pid);
  expectConfinement(confinement, remarks);
  const pidFile = pidFileOf(pid) ?? placedPidFile;
  const files = [...createdFiles(args), ...monitorPaths(monitors), confinement.root, pidFile];
  for (const warning of passwordWarnings(args)) remarks.warn(warning);
  const shared = sharedDisks.map((disk) => placed(disk, folder));
  return {
    args: portableArguments(await withCurrentDisplays(qmp, args), null),
    sharedDisks: shared,
    folder,
    vm,
    monitors,
    confinement,
    pidFile,
    permissions: permissionsOf(files.flatMap((file) => (file ? resolve(folder, file) : []))),
    ramBlocks,
    awaitsStart: true,
  };
}

export async function describeTaps(
  qmp: QmpAsker,
  pid: number,
  { args }: QemuRecord,
): Promise<readonly Attachment[]> {
  const argv = withConfigFiles(args, folderOf(pid));
  return readAttachments(tapsInOrder(await readNetworks(qmp), argv), pid);
}
