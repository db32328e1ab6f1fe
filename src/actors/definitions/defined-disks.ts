/** The disks that a definition writes to. Every start compares those of all running VMs. */

import {
  configuredNodes,
  nodeSettings,
  reachableNodes,
} from '../../hypervisors/qemu/launch/block-nodes.ts';
import { driveSettings } from '../../hypervisors/qemu/launch/drive-names.ts';
import {
  type CommandOption,
  OptionSettings,
  readCommandLine,
  writeCommandLine,
} from '../../hypervisors/vmm/command-line.ts';
import type { WritableDisk } from '../../ports/vmm/disk-images.ts';
import type { StoredSpec } from '../../ports/vms.ts';
import { filePathOfImageName } from '../../protocols/vmm/disks/image-names.ts';
import { diskLocationOf } from '../../protocols/vmm/disks/written-disks.ts';
import { attempt } from '../../util/steps.ts';
import { writableImagesOf } from './definition.ts';
import { domainContentsOf } from './domain-contents.ts';

const SHARED_DISK_PATTERN = /\bshare-rw"?[=:]\s*(?:on|true|yes)\b|\blocking"?[=:]\s*"?off\b/;
const TEMPORARY_OVERLAY_PATTERN = /(?:^|,)snapshot=(?:on|true|yes)\b/;

const disksBySpec = new WeakMap<StoredSpec, readonly WritableDisk[]>();

/** Empty for a damaged definition, which cannot start. */
export function writableDisksOfSpec(spec: StoredSpec): readonly WritableDisk[] {
  const read = attempt(() => disksBySpec.get(spec) ?? parseWritableDisks(spec));
  const disks = read.ok ? read.value : [];
  disksBySpec.set(spec, disks);
  return disks;
}

function parseWritableDisks(spec: StoredSpec): readonly WritableDisk[] {
  if (spec.kind === 'libvirt') return domainContentsOf(spec)?.disks ?? [];
  if (spec.kind === 'memory' || spec.args.some((arg) => /^--?snapshot$/.test(arg))) return [];
  const shareableFiles = shareableImagesOf(spec.args).map(filePathOfImageName);
  const sharedFiles = spec.sharedDisks.map(filePathOfImageName);
  const argsWithReadOnlySnapshots = spec.args.map((arg) =>
    TEMPORARY_OVERLAY_PATTERN.test(arg) ? `${arg},readonly=on` : arg,
  );
  return writableImagesOf(argsWithReadOnlySnapshots)
    .map(filePathOfImageName)
    .flatMap((file) => {
      const location = diskLocationOf(file, sharedFiles.includes(file));
      return location === null ? [] : { ...location, isShareable: shareableFiles.includes(file) };
    });
}

/** The images for which QEMU is told to allow other writers. */
function shareableImagesOf(args: readonly string[]): readonly string[] {
  const options = readCommandLine(args);
  const shareableDiskOptions = options
    .filter(({ value }) => SHARED_DISK_PATTERN.test(value ?? ''))
    .flatMap((option) => diskOptionsAffectedBy(option, options));
  return writableImagesOf(writeCommandLine(shareableDiskOptions));
}

function diskOptionsAffectedBy(
  option: CommandOption,
  options: readonly CommandOption[],
): readonly CommandOption[] {
  if ((driveSettings(option) ?? nodeSettings(option)) !== null) return [option];
  const drive = OptionSettings.read(option.value ?? '', 'driver').get('drive');
  // Such as `-global`, which names no disk.
  if (drive === null) return options;
  const names = new Set([drive, ...reachableNodes(drive, configuredNodes(options))]);
  return options.filter((each) => {
    const settings = driveSettings(each) ?? nodeSettings(each);
    return ['id', 'node-name'].some((key) => names.has(settings?.get(key) ?? ''));
  });
}
