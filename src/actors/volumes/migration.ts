/** A source's checks of the volumes that its VM leaves in place, or copies. */

import { readDiskParameters } from '../../hypervisors/vmm/disk-parameters.ts';
import { identify, samplesOf } from '../../hypervisors/vmm/volumes/inspect.ts';
import { SOURCE_VOLUMES } from '../../hypervisors/vmm/volumes/schemas.ts';
import type { Guest, GuestDescription, MigrationRequestOptions } from '../../ports/hypervisor.ts';
import type { OpenImage } from '../../ports/ownership/history.ts';
import type { CopiedDisk } from '../../ports/vmm/disk-parameters.ts';
import type { NamedVolume, SourceVolume, VolumeHost } from '../../ports/volumes.ts';
import { readWarnings } from '../../protocols/migration/warnings.ts';
import { displayName, isCephImage } from '../../protocols/vmm/disks/ceph-names.ts';
import { TPM_DRIVE } from '../../protocols/vmm/open-images.ts';
import { differingSamples } from '../../protocols/volumes/identity.ts';
import { DwcpError } from '../../util/errors.ts';
import { call, type Steps, tryCall } from '../../util/steps.ts';
import type { ComparedVolume, VolumeQuery } from './comparison.ts';

/** The two hosts of a migration, as its source sees them. */
export interface Route {
  readonly host: VolumeHost;
  readonly from: string;
  readonly to: string;
  /** The destination runs a release that knows no volumes. */
  readonly isOlder: boolean;
  readonly compare: (questions: readonly VolumeQuery[]) => Steps<readonly ComparedVolume[]>;
}

/** The key in the launch data, which a restarted source has too. */
const UNPROVEN = 'unprovenVolumes';

/** Describes the VM for a migration. Throws if a shared path is another volume at the destination. */
export function* describeWithVolumes(
  route: Route,
  guest: Guest,
  options: MigrationRequestOptions,
): Steps<GuestDescription> {
  const read = yield* tryCall<readonly OpenImage[]>((done) => guest.images?.(done));
  const images = read.ok ? read.value : [];
  const undeclared = images.filter(({ isShared }) => !isShared).map(({ file }) => file);
  const mayShare = !route.isOlder && options.disks !== 'copy';
  const provenShared = mayShare ? yield* findShared(route, undeclared) : [];
  const description = yield* call<GuestDescription>((done) =>
    guest.describe?.({ ...options, provenShared }, done),
  );
  // Only now, because the hypervisor has the better words for a VM that cannot be asked.
  if (!read.ok) throw read.error;
  const { copied, shared } = readDiskParameters(description);
  const claimed = images
    .filter(({ drive }) => drive !== TPM_DRIVE)
    .filter(({ file, isShared }) => isShared || shared.some((disk) => disk.file === file))
    .map(({ file }) => file)
    .filter((file) => !provenShared.includes(file) && !copied.some((disk) => disk.file === file));
  const { unproven, warnings } = yield* checkClaimed(route, claimed);
  const launch = {
    ...description.launch,
    ...(copied.length > 0 && { [SOURCE_VOLUMES]: yield* describeSources(route, copied, images) }),
    ...(unproven.length > 0 && { [UNPROVEN]: unproven }),
    ...(warnings.length > 0 && {
      warnings: [...warnings, ...readWarnings(description.launch).warnings],
    }),
  };
  return { ...description, launch };
}

export function parseUnprovenVolumes(launchJson: string): readonly NamedVolume[] {
  // This runs in the downtime, and a domain's launch data can be large.
  return (launchJson.includes(UNPROVEN) && JSON.parse(launchJson)[UNPROVEN]) || [];
}

/**
 * Compares the volumes that could not be proven shared at first. By now the VM has flushed its last
 * write, and the destination's hooks have activated what was missing.
 */
export function* compareFlushed(route: Route, unproven: readonly NamedVolume[]): Steps<void> {
  const questions: VolumeQuery[] = [];
  for (const volume of unproven) {
    const samples = yield* samplesOf(route.host, volume.file, 'quick');
    questions.push({ ...volume, digests: samples?.digests });
  }
  for (const { file, verdict, differing, digests = [] } of yield* route.compare(questions)) {
    if (verdict === 'different') throw notSharedError(route, file, 'is another volume');
    if (verdict === 'missing') throw notSharedError(route, file, 'is missing');
    if (differing.length === 0) continue;
    // Another VM may be writing to a shareable disk. Those blocks have then changed here too.
    const freshSamples = yield* samplesOf(route.host, file, 'quick');
    const rewritten = freshSamples === null ? [] : differingSamples(digests, freshSamples);
    if (differing.some((at) => !rewritten.includes(at)))
      throw notSharedError(route, file, 'holds other data');
  }
}

/** Asks without a probe first, so that none is left beside a file that is plainly local. */
export function* findShared(
  { host, compare }: Route,
  files: readonly string[],
): Steps<readonly string[]> {
  const candidates = (yield* compare(yield* identify(host, files)))
    // A file is still local if another agent of the same machine sees it.
    .filter(({ machine }) => machine !== host.machine)
    .filter(({ verdict }) => verdict === 'same' || verdict === 'unknown')
    .map(({ file }) => file);
  const probed = yield* compare(yield* identify(host, candidates, 'migration'));
  return probed.filter(({ verdict }) => verdict === 'same').map(({ file }) => file);
}

function* checkClaimed(
  route: Route,
  files: readonly string[],
): Steps<{ readonly unproven: readonly NamedVolume[]; readonly warnings: readonly string[] }> {
  const { host, from, to } = route;
  const warning = (file: string, why: string): string =>
    `${displayName(file)} is not proven to be the same volume on ${from} and ${to}: ${why}`;
  if (route.isOlder) {
    const why = `${to} runs an older release of dwcp`;
    const volumes = yield* identify(host, files);
    return { unproven: [], warnings: volumes.map(({ file }) => warning(file, why)) };
  }
  const compared = yield* route.compare(yield* identify(host, files, 'migration'));
  const unproven: NamedVolume[] = [];
  const warnings = unexaminedPaths(files, compared).map((file) =>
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
    unproven.push({ file, identity });
    if (verdict === 'unknown' || !(identity.probe ?? identity.issued[0]))
      warnings.push(warning(file, 'it has no identity, so at most samples of it are compared'));
  }
  return { unproven, warnings };
}

/** The paths that QEMU has open but the agent cannot follow, as under NFS's `root_squash`. */
function unexaminedPaths(
  files: readonly string[],
  found: readonly NamedVolume[],
): readonly string[] {
  return files.filter((path) => path.startsWith('/') && !found.some(({ file }) => file === path));
}

/** What the destination needs to tell its targets from the VM's own volumes. */
function* describeSources(
  route: Route,
  copied: readonly CopiedDisk[],
  images: readonly OpenImage[],
): Steps<readonly SourceVolume[]> {
  const tops = [...copied, ...images].map(({ file }) => file);
  const files = [...tops, ...images.flatMap(({ backingFiles }) => backingFiles)];
  const overwriting = copied.filter(({ mayOverwrite }) => mayOverwrite).map(({ file }) => file);
  const overwrites = overwriting.length > 0;
  const sources: SourceVolume[] = [];
  for (const { file, identity } of yield* identify(route.host, files)) {
    // An older destination knows a volume in use only by its lock, which a device does not show.
    if (route.isOlder && overwrites && identity.isDevice) throw cannotCompareError(route, file);
    const isWanted = tops.includes(file) && (overwrites || identity.isDevice);
    const read = isWanted ? yield* samplesOf(route.host, file, 'thorough') : null;
    const samples = read && { summary: read.summary, isBlank: read.isBlank };
    sources.push({ file, identity, samples });
  }
  // The destination would take a source that tells nothing for one of an older release.
  const identity = { isDevice: false, issued: [], inode: null, probe: null };
  const unknown = unexaminedPaths(overwriting, sources).map((file) => ({
    file,
    identity,
    samples: null,
  }));
  return [...sources, ...unknown];
}

function notSharedError({ from, to }: Route, file: string, explanation: string): DwcpError {
  const what = `${displayName(file)} is not shared between ${from} and ${to}: on ${to} that path ${explanation}`;
  return new DwcpError('ERR_DWCP_LOCAL_DISK', what, {
    hint: `The VM stays on ${from}. Mount or attach the same storage on ${to}. If the disk is local, stop declaring it shared, and copy it to a new file: --disk NAME=PATH.`,
  });
}

function cannotCompareError({ from, to }: Route, file: string): DwcpError {
  const what = `${to} runs an older release of dwcp, which cannot tell whether the target to overwrite is the volume that ${from} sees as ${displayName(file)}`;
  return new DwcpError('ERR_DWCP_FEATURE', what, {
    hint: `Upgrade dwcp on ${to}, or copy the disk to a new file and overwrite nothing.`,
  });
}
