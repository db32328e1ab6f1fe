/** The check that the destination will have every disk that a VM writes to. */
import type { DriveDefinition } from '../../../ports/vmm/definition.ts';
import { filePathOfImageName } from '../../../protocols/vmm/disks/image-names.ts';
import { localDiskError } from '../../../protocols/vmm/disks/selection.ts';
import { workingDirectoryOf } from '../../process/find.ts';
import { deviceIdOf } from '../../vmm/definition.ts';
import {
  findLostFiles,
  imageChainOf,
  refuseLostFiles,
} from '../../vmm/disks/contents/lost-files.ts';

/**
 * Refuses the migration if the VM has a writable disk that is not declared as shared between hosts,
 * or a removed file other than the `knownLostFiles` ones that the migration knows of.
 */
export async function checkDisks(
  drives: readonly DriveDefinition[],
  shared: ReadonlySet<string>,
  pid: number,
  knownLostFiles: readonly string[] = [],
): Promise<void> {
  const workingDirectory = workingDirectoryOf(pid);
  const currentLostFiles = await findLostFiles(drives, pid, workingDirectory);
  const sharedFiles = new Set([...shared].map(filePathOfImageName));
  for (const drive of drives) {
    const { name, medium } = drive;
    if (medium === null) continue;
    const files = imageChainOf(medium, workingDirectory);
    const [file = ''] = files;
    refuseLostFiles(drive, files, currentLostFiles, knownLostFiles);
    if (!medium.isReadOnly && !sharedFiles.has(file)) throw localDiskError(deviceIdOf(name), file);
  }
}
