/**
 * Chooses the files that travel with a stopped VM. Each is copied byte for byte and keeps its path,
 * so snapshots, backing chains and the definition stay as they are.
 */

import type { MigrationRequestOptions } from '../../../ports/hypervisor.ts';
import type { VmFile } from '../../../ports/stopped-vm.ts';
import {
  type CopiedDisk,
  DISK_BYTES_MAX,
  DISKS_MAX,
  type DiskParameters,
} from '../../../ports/vmm/disk-parameters.ts';
import { DwcpError } from '../../../util/errors.ts';
import { shell } from '../../../util/shell.ts';
import { formatBytes } from '../../../util/units.ts';
import {
  cannotCopyError,
  cannotCopySharedDiskError,
  localDiskError,
  unknownDiskError,
} from '../../vmm/disks/selection.ts';

export function selectFiles(
  files: readonly VmFile[],
  options: MigrationRequestOptions,
): DiskParameters {
  const names = files.map(({ name }) => name);
  for (const name of Object.keys(options.diskChoices ?? {}))
    if (!names.includes(name)) throw unknownDiskError(name, names);
  const copied = files.filter((each) => isCopied(each, options));
  if (copied.length > DISKS_MAX) throw tooManyFilesError(copied);
  const shared = files.filter(
    (each) => each.use === 'disk' && !each.isShared && !copied.includes(each),
  );
  return {
    copied: copied.map((each, at) => toCopiedDisk(each, `file${at}`, options)),
    shared: shared.map(({ file }) => ({ file, inode: null })),
  };
}

function isCopied(vmFile: VmFile, options: MigrationRequestOptions): boolean {
  const { name, file, use, isShared, sizeBytes } = vmFile;
  const choice = choiceFor(name, options);
  if (choice === 'shared') return false;
  if (choice !== null && isShared) throw cannotCopySharedDiskError(name, file);
  if (choice !== null && choice !== 'copy' && choice !== file) throw otherPathError(vmFile);
  if (choice === null && (isShared || options.provenShared?.includes(file))) return false;
  if (choice === null && options.disks === 'shared' && use !== 'state') {
    if (use === 'readOnly') return false;
    throw localDiskError(name, file);
  }
  if (sizeBytes === 0) throw cannotCopyError(name, `${file} is empty, or mounted`);
  if (sizeBytes > DISK_BYTES_MAX)
    throw cannotCopyError(name, `its size is above ${formatBytes(DISK_BYTES_MAX)}`);
  return true;
}

function choiceFor(name: string, { diskChoices = {} }: MigrationRequestOptions): string | null {
  return new Map(Object.entries(diskChoices)).get(name) ?? null;
}

function toCopiedDisk(
  { name, file, sizeBytes, usedBytes, likeness }: VmFile,
  nodeName: string,
  options: MigrationRequestOptions,
): CopiedDisk {
  const isNamed = choiceFor(name, options) === file;
  return {
    name,
    file,
    nodeName,
    sizeBytes,
    usedBytes,
    likeness,
    format: 'raw',
    isWholeFile: true,
    topBytes: usedBytes,
    clusterBytes: null,
    bases: [],
    recordedEpoch: null,
    target: isNamed ? file : null,
    mayOverwrite: isNamed && options.overwriteDisks === true,
  };
}

function otherPathError({ name, file }: VmFile): DwcpError {
  const what = `the files of a stopped VM keep their paths, so disk "${name}" can only go to ${file}`;
  return new DwcpError('ERR_DWCP_USAGE', what, {
    hint: 'To give a disk another path, migrate the VM while it runs.',
  });
}

function tooManyFilesError(files: readonly VmFile[]): DwcpError {
  const what = `the VM has ${files.length} local files, and a migration copies at most ${DISKS_MAX}`;
  const { name } = files.find(({ use }) => use === 'readOnly') ?? { name: 'NAME' };
  return new DwcpError('ERR_DWCP_LIMIT', what, {
    hint: `Shorten its backing chains. Or copy read-only files yourself, and leave each out, as with ${shell`--disk ${name}=shared`}.`,
    isRetryable: false,
  });
}
