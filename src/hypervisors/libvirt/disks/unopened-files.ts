/**
 * The files that only the stored definition of a running domain names, as after `attach-disk --config`.
 * QEMU does not have them open, so a live migration cannot copy them.
 */

import type { DiskCopyOptions } from '../../../ports/hypervisor.ts';
import type { FirmwareStateHost } from '../../../ports/libvirt/disks.ts';
import { unopenedFileError } from '../../../protocols/libvirt/disks/checks.ts';
import {
  type InventoryFile,
  isFirmwareState,
  isWritten,
} from '../../../protocols/libvirt/files.ts';
import { isDeclaredShared } from '../../../protocols/volumes/declared.ts';
import type { Steps } from '../../../util/steps.ts';
import { readStateVersion } from './nvram.ts';

/** Throws for a file with the VM's writes that would stay behind. */
export function* refuseUnopenedLocalFiles(
  state: FirmwareStateHost | undefined,
  unopened: readonly InventoryFile[],
  sharedPaths: readonly string[],
  { diskChoices = {} }: DiskCopyOptions,
): Steps<void> {
  for (const each of unopened.filter(isWritten)) {
    if (isDeclaredShared(each.file, sharedPaths) || diskChoices[each.name] === 'shared') continue;
    // libvirt creates the state of a device that was added for the next start.
    if (isFirmwareState(each) && (yield* readStateVersion(state, each.file)) === null) continue;
    throw unopenedFileError(each);
  }
}
