/** The files of a stopped VM of plain QEMU, as its arguments name them. */

import { basename } from 'node:path';
import type { NamedVmFile, StoppedVm, StoppedVmDriver } from '../../../ports/stopped-vm.ts';
import { filePathOfImageName } from '../../../protocols/vmm/disks/image-names.ts';
import { TPM_DRIVE } from '../../../protocols/vmm/open-images.ts';
import { realDiskHost } from '../../vmm/disks/images/host.ts';
import type { ImageHost } from '../../vmm/disks/images/qcow2-server.ts';
import { pathsInArguments } from '../host-files/named-paths.ts';
import { checkDefinedVmFilesAllowed } from '../startup/allowed-files.ts';
import { tpmDirectoryOf } from '../tpm/arguments.ts';

/** A block driver that is none of these is a protocol or a filter. */
const FORMAT_PATTERN = /^(?:qcow2?|qed|vmdk|vdi|vhdx|vpc|parallels)$/;

export function stoppedQemuDriver(host: ImageHost): StoppedVmDriver {
  return {
    disks: realDiskHost(host),
    read: async ({ spec }) =>
      spec.kind === 'qemu' ? { kind: 'qemu', args: spec.args } : { kind: 'memory' },
    filesOf: (definition, writtenFiles) => filesNamedBy(argsOf(definition), writtenFiles),
    admit: (name, definition, images) => {
      const drives = images.map((file) => `format=raw,file=${file.replaceAll(',', ',,')}`);
      const args = [...argsOf(definition), ...drives.flatMap((drive) => ['-drive', drive])];
      return checkDefinedVmFilesAllowed(host, name, args);
    },
  };
}

function argsOf(definition: StoppedVm['definition']): readonly string[] {
  return definition.kind === 'qemu' ? definition.args : [];
}

async function filesNamedBy(
  args: readonly string[],
  writtenFiles: readonly string[],
): Promise<readonly NamedVmFile[]> {
  // Those that are no images are kernels, firmware and the like.
  const named = (await pathsInArguments(args, '/')).filter(
    ({ use, isReadOnly }) => use === 'image' || isReadOnly,
  );
  const formatByFile = new Map<string, string | null>(writtenFiles.map((file) => [file, null]));
  for (const { name, use, blockDrivers } of named) {
    const format = blockDrivers.find((each) => FORMAT_PATTERN.test(each));
    formatByFile.set(
      filePathOfImageName(name),
      format ?? (use !== 'image' || blockDrivers.includes('raw') ? 'raw' : null),
    );
  }
  const images = [...formatByFile]
    .filter(([file]) => file.startsWith('/'))
    .map(([file, format]): NamedVmFile => {
      const use = writtenFiles.includes(file) ? 'disk' : 'readOnly';
      return { name: basename(file), file, format, use };
    });
  const tpm = tpmDirectoryOf(args);
  return tpm === null
    ? images
    : [...images, { name: TPM_DRIVE, file: tpm, use: 'state', format: '' }];
}
