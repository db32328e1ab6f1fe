/** The disks that a definition writes to. Every start compares those of all running VMs. */

import type { WrittenDisk } from '../../ports/vmm/disk-images.ts';
import type { StoredSpec } from '../../ports/vms.ts';
import { imageFile } from '../../protocols/vmm/disks/image-names.ts';
import { diskLocationOf } from '../../protocols/vmm/disks/written-disks.ts';
import { attempt } from '../../util/steps.ts';
import { topFilesOf } from './definition.ts';
import { contentsOf } from './domain-contents.ts';

const SHARED_DISK_PATTERN = /\bshare-rw"?[=:]\s*(?:on|true|yes)\b|\blocking"?[=:]\s*"?off\b/;
const TEMPORARY_OVERLAY_PATTERN = /(?:^|,)snapshot=(?:on|true|yes)\b/;

const cache = new WeakMap<StoredSpec, readonly WrittenDisk[]>();

/** Empty for a damaged definition, which cannot start. */
export function definedDisks(spec: StoredSpec): readonly WrittenDisk[] {
  const read = attempt(() => cache.get(spec) ?? readDisks(spec));
  const disks = read.ok ? read.value : [];
  cache.set(spec, disks);
  return disks;
}

function readDisks(spec: StoredSpec): readonly WrittenDisk[] {
  if (spec.kind === 'libvirt') return contentsOf(spec)?.disks ?? [];
  if (spec.kind === 'memory' || spec.args.some((arg) => /^--?snapshot$/.test(arg))) return [];
  // A device has this option, and can reach its file through any graph of nodes. So it counts for all.
  const isShareable = spec.args.some((arg) => SHARED_DISK_PATTERN.test(arg));
  const shared = spec.sharedDisks.map(imageFile);
  const lasting = spec.args.map((arg) =>
    TEMPORARY_OVERLAY_PATTERN.test(arg) ? `${arg},readonly=on` : arg,
  );
  return topFilesOf(lasting)
    .map(imageFile)
    .flatMap((file) => {
      const place = diskLocationOf(file, shared.includes(file));
      return place === null ? [] : { ...place, isShareable };
    });
}
