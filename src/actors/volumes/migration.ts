/** A source's checks of the volumes that its VM leaves in place, or copies. */

import { identifyVolumes, readVolumeSamples } from '../../hypervisors/vmm/volumes/inspect.ts';
import type {
  DescribableGuest,
  GuestDescription,
  MigrationRequestOptions,
} from '../../ports/hypervisor.ts';
import type { OpenImage } from '../../ports/ownership/history.ts';
import type { CopiedDisk } from '../../ports/vmm/disk-parameters.ts';
import type { Launch } from '../../ports/vmm/launch-data.ts';
import type { IdentifiedVolume, SourceVolume, VolumeInspector } from '../../ports/volumes.ts';
import { displayName, isCephImage } from '../../protocols/vmm/disks/ceph-names.ts';
import { TPM_DRIVE } from '../../protocols/vmm/open-images.ts';
import { mayLackWrites } from '../../protocols/volumes/last-writes.ts';
import { DwcpError } from '../../util/errors.ts';
import { call, type Steps, tryCall } from '../../util/steps.ts';
import type { ComparedVolume } from './comparison.ts';
import type { VolumeQuery } from './requests.ts';

/** The two hosts of a migration, as its source sees them. */
export interface MigrationRoute {
  readonly host: VolumeInspector;
  readonly from: string;
  readonly to: string;
  readonly compareVolumes: (queries: readonly VolumeQuery[]) => Steps<readonly ComparedVolume[]>;
}

export type SharedVolume = Pick<VolumeQuery, 'file' | 'identity' | 'isProven'>;

/** Describes the VM for a migration. Throws if a shared path is another volume at the destination. */
export function* describeWithVolumes(
  route: MigrationRoute,
  guest: DescribableGuest,
  options: MigrationRequestOptions,
): Steps<GuestDescription> {
  const readResult = yield* tryCall<readonly OpenImage[]>((done) => guest.images(done));
  const images = readResult.ok ? readResult.value : [];
  const undeclaredFiles = images.filter(({ isShared }) => !isShared).map(({ file }) => file);
  const foundShared =
    options.disks === 'copy' ? [] : yield* findSharedVolumes(route, undeclaredFiles);
  const provenShared = foundShared.map(({ file }) => file);
  const description = yield* call<GuestDescription>((done) =>
    guest.describe({ ...options, provenShared }, done),
  );
  // Only now, because the hypervisor has the better words for a VM that cannot be asked.
  if (!readResult.ok) throw readResult.error;
  const { copied, shared } = description.launch.disks;
  const isCopied = (file: string): boolean => copied.some((disk) => disk.file === file);
  const claimedSharedFiles = images
    .filter(({ drive }) => drive !== TPM_DRIVE)
    .filter(({ file, isShared }) => isShared || shared.some((disk) => disk.file === file))
    .map(({ file }) => file)
    .filter((file) => !provenShared.includes(file) && !isCopied(file));
  const { sameVolumes, unprovenVolumes, warnings } = yield* checkClaimedShared(
    route,
    claimedSharedFiles,
  );
  const provenVolumes = [...foundShared, ...sameVolumes]
    .filter(
      ({ file, identity }) => !isCopied(file) && !isCephImage(file) && mayLackWrites(identity),
    )
    .map(({ file, identity }) => ({ file, identity }));
  const launch = {
    ...description.launch,
    hasWritableDisks: description.launch.hasWritableDisks || images.length > 0,
    sourceVolumes:
      copied.length > 0 ? yield* describeSourceVolumes(route.host, copied, images) : [],
    provenVolumes,
    unprovenVolumes,
    warnings: [...warnings, ...description.launch.warnings],
  };
  return { ...description, launch };
}

/** The volumes to compare once the VM has flushed its last write. */
export function sharedVolumesOf({
  provenVolumes,
  unprovenVolumes,
}: Launch): readonly SharedVolume[] {
  return [...unprovenVolumes, ...provenVolumes.map((volume) => ({ ...volume, isProven: true }))];
}

/** Asks without a probe first, so that none is left beside a file that is plainly local. */
export function* findSharedVolumes(
  { host, compareVolumes }: MigrationRoute,
  files: readonly string[],
): Steps<readonly IdentifiedVolume[]> {
  const candidates = (yield* compareVolumes(yield* identifyVolumes(host, files)))
    // A file is still local if another agent of the same machine sees it.
    .filter(({ machine }) => machine !== host.machine)
    .filter(({ verdict }) => verdict === 'same' || verdict === 'unknown')
    .map(({ file }) => file);
  const probedVolumes = yield* compareVolumes(
    yield* identifyVolumes(host, candidates, 'migration'),
  );
  return probedVolumes.filter(({ verdict }) => verdict === 'same');
}

function* checkClaimedShared(
  route: MigrationRoute,
  files: readonly string[],
): Steps<{
  readonly sameVolumes: readonly IdentifiedVolume[];
  readonly unprovenVolumes: readonly IdentifiedVolume[];
  readonly warnings: readonly string[];
}> {
  const { host, from, to } = route;
  const warning = (file: string, why: string): string =>
    `${displayName(file)} is not proven to be the same volume on ${from} and ${to}: ${why}`;
  const compared = yield* route.compareVolumes(yield* identifyVolumes(host, files, 'migration'));
  const unprovenVolumes: IdentifiedVolume[] = [];
  const warnings = inaccessiblePaths(files, compared).map((file) =>
    warning(file, `the agent on ${from} cannot examine it`),
  );
  for (const { file, identity, verdict } of compared) {
    if (verdict === 'same') continue;
    if (verdict === 'different') throw notSharedError(route, file, 'is another volume');
    if (isCephImage(file)) {
      if (verdict === 'missing') throw notSharedError(route, file, 'is missing');
      warnings.push(
        warning(file, "both agents need the keyring of the image's Ceph user for that"),
      );
      continue;
    }
    unprovenVolumes.push({ file, identity });
    if (verdict === 'unknown' || !(identity.probe ?? identity.issued[0]))
      warnings.push(warning(file, 'it has no identity, so at most samples of it are compared'));
  }
  const sameVolumes = compared.filter(({ verdict }) => verdict === 'same');
  return { sameVolumes, unprovenVolumes, warnings };
}

/** The paths that QEMU has open but the agent cannot follow, as under NFS's `root_squash`. */
function inaccessiblePaths(
  files: readonly string[],
  found: readonly IdentifiedVolume[],
): readonly string[] {
  return files.filter((path) => path.startsWith('/') && !found.some(({ file }) => file === path));
}

/** What the destination needs to tell its targets from the VM's own volumes. */
function* describeSourceVolumes(
  host: VolumeInspector,
  copied: readonly CopiedDisk[],
  images: readonly OpenImage[],
): Steps<readonly SourceVolume[]> {
  const topFiles = [...copied, ...images].map(({ file }) => file);
  const files = [...topFiles, ...images.flatMap(({ backingFiles }) => backingFiles)];
  const filesThatMayOverwrite = copied
    .filter(({ mayOverwrite }) => mayOverwrite)
    .map(({ file }) => file);
  const hasOverwrite = filesThatMayOverwrite.length > 0;
  const sources: SourceVolume[] = [];
  for (const { file, identity } of yield* identifyVolumes(host, files)) {
    const needsSamples = topFiles.includes(file) && (hasOverwrite || identity.isDevice);
    const readResult = needsSamples ? yield* readVolumeSamples(host, file, 'thorough') : null;
    const samples = readResult && { summary: readResult.summary, isBlank: readResult.isBlank };
    sources.push({ file, identity, samples });
  }
  // The destination must hear of every disk that may overwrite a target, even if nothing is known of it.
  const identity = { isDevice: false, issued: [], inode: null, probe: null };
  const inaccessibleVolumes = inaccessiblePaths(filesThatMayOverwrite, sources).map((file) => ({
    file,
    identity,
    samples: null,
  }));
  return [...sources, ...inaccessibleVolumes];
}

export function notSharedError(
  { from, to }: MigrationRoute,
  file: string,
  explanation: string,
): DwcpError {
  const what = `${displayName(file)} is not shared between ${from} and ${to}: on ${to} that path ${explanation}`;
  return new DwcpError('ERR_DWCP_LOCAL_DISK', what, {
    hint: `The VM stays on ${from}. Mount or attach the same storage on ${to}. If the disk is local, stop declaring it shared, and copy it to a new file: --disk NAME=PATH.`,
  });
}
