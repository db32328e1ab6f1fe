/** The disks that a definition writes to. Every start compares those of all running VMs. */

import type { WritableDisk } from '../../ports/vmm/disk-images.ts';
import type { StoredSpec } from '../../ports/vms.ts';
import { filePathOfImageName } from '../../protocols/vmm/disks/image-names.ts';
import { diskLocationOf } from '../../protocols/vmm/disks/written-disks.ts';
import { attempt } from '../../util/steps.ts';
import { writableImagesOf } from './definition.ts';
import { domainContentsOf } from './domain-contents.ts';
import { shareableImagesOf } from './shareable-images.ts';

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
