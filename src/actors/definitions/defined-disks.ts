/** The disks that a definition writes to. Every start compares those of all running VMs. */

import type { WritableDisk } from '../../ports/vmm/disk-images.ts';
import type { StoredSpec } from '../../ports/vms.ts';
import { imageFile } from '../../protocols/vmm/disks/image-names.ts';
import { diskLocationOf } from '../../protocols/vmm/disks/written-disks.ts';
import { attempt } from '../../util/steps.ts';
import { writableImagesOf } from './definition.ts';
import { domainContentsOf } from './domain-contents.ts';

const SHARED_DISK_PATTERN = /\bshare-rw"?[=:]\s*(?:on|true|yes)\b|\blocking"?[=:]\s*"?off\b/;
const TEMPORARY_OVERLAY_PATTERN = /(?:^|,)snapshot=(?:on|true|yes)\b/;

const disksBySpec = new WeakMap<StoredSpec, readonly WritableDisk[]>();

/** Empty for a damaged definition, which cannot start. */
export function writtenDisksOfSpec(spec: StoredSpec): readonly WritableDisk[] {
  const read = attempt(() => disksBySpec.get(spec) ?? readDisks(spec));
  const disks = read.ok ? read.value : [];
  disksBySpec.set(spec, disks);
  return disks;
}

function readDisks(spec: StoredSpec): readonly WritableDisk[] {
  if (spec.kind === 'libvirt') return domainContentsOf(spec)?.disks ?? [];
  if (spec.kind === 'memory' || spec.args.some((arg) => /^--?snapshot$/.test(arg))) return [];
  // A device has this option, and can reach its file through any graph of nodes. So it counts for all.
  const isShareable = spec.args.some((arg) => SHARED_DISK_PATTERN.test(arg));
  const sharedFiles = spec.sharedDisks.map(imageFile);
  const argsWithReadOnlySnapshots = spec.args.map((arg) =>
    TEMPORARY_OVERLAY_PATTERN.test(arg) ? `${arg},readonly=on` : arg,
  );
  return writableImagesOf(argsWithReadOnlySnapshots)
    .map(imageFile)
    .flatMap((file) => {
      const location = diskLocationOf(file, sharedFiles.includes(file));
      return location === null ? [] : { ...location, isShareable };
    });
}
