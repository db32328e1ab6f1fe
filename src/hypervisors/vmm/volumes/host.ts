/** The real implementation of `VolumeInspector`. */

import { statSync } from 'node:fs';
import type {
  FoundVolume,
  RememberedFileIdentity,
  VolumeIdentity,
  VolumeInspector,
} from '../../../ports/volumes.ts';
import { cephImageOf } from '../../../protocols/vmm/disks/ceph-names.ts';
import { kernelBootId } from '../../../system/boot-id.ts';
import { systemClock } from '../../../system/clock.ts';
import type { Completion } from '../../../util/errors.ts';
import { completeFromPromise } from '../../../util/promised.ts';
import { nullIfAbsentOrDenied } from '../../storage/failed-reads.ts';
import { nullUnlessHung, storage } from '../../storage/storage.ts';
import { type CephAccess, findCephImage } from './ceph.ts';
import {
  deviceLabelOf,
  loopBackingFile,
  majorMinorOf,
  uniqueDeviceNames,
  writeCounterStampOf,
} from './devices.ts';
import { findReplicationFlaw } from './drbd.ts';
import { hasProbeToken, readProbeTokens, stableInodeOf, writeProbeToken } from './probes.ts';
import { sampleBlocks, sampleVolume } from './samples.ts';

interface ResolvedVolume {
  readonly path: string;
  readonly localId: string;
  /** A block device's directory in sysfs. Null for a file. */
  readonly sysfsDirectory: string | null;
}

export function realVolumeHost(ceph: CephAccess = {}): VolumeInspector {
  const mountNamespaceInode = statSync('/proc/self/ns/mnt', { throwIfNoEntry: false })?.ino;
  return {
    clock: systemClock(),
    machine: `${kernelBootId()} ${mountNamespaceInode}`,
    find: (file, done) => {
      const image = cephImageOf(file);
      if (image === null) return runOnVolume(file, describeVolume, done);
      completeFromPromise(() => findCephImage(image, ceph), done);
    },
    isUnchanged: (file, knownFile, done) =>
      completeFromPromise(() => isSameKnownFile(file, knownFile).catch(() => false), done),
    writeProbeToken: (file, purpose, done) =>
      runOnVolume(
        file,
        async ({ path, sysfsDirectory }) =>
          sysfsDirectory ? null : writeProbeToken(path, purpose).catch(nullUnlessHung),
        done,
      ),
    sample: (file, depth, done) => runOnVolume(file, ({ path }) => sampleVolume(path, depth), done),
    sampleBlocks: (file, offsets, done) =>
      runOnVolume(file, () => sampleBlocks(file, offsets), done),
    findReplicationFlaw: (file, done) =>
      completeFromPromise(
        async () => (file.startsWith('/') ? findReplicationFlaw(file) : null),
        done,
      ),
  };
}

function runOnVolume<T>(
  file: string,
  work: (volume: ResolvedVolume) => Promise<T | null>,
  done: Completion<T | null>,
): void {
  const pendingResult = resolveVolume(file).then((volume) => volume && work(volume));
  // A volume whose storage fails is not missing, and must not slip past its checks as if it were.
  completeFromPromise(
    () => pendingResult.catch((error) => nullIfAbsentOrDenied(error, file)),
    done,
  );
}

async function isSameKnownFile(
  file: string,
  { localId, probe }: RememberedFileIdentity,
): Promise<boolean> {
  const { dev, ino } = await storage.identify(file);
  return `${dev} ${ino}` === localId && (probe === null || hasProbeToken(file, probe));
}

/** Opens nothing and follows the path only in the kernel, so it may be a link in `/proc/PID/fd`. */
export async function identifyVolumeAt(
  path: string,
): Promise<Pick<FoundVolume, 'identity' | 'localId'> | null> {
  const volume = await volumeAt(path);
  return volume && { identity: await identityOf(volume), localId: volume.localId };
}

async function resolveVolume(file: string): Promise<ResolvedVolume | null> {
  return file.startsWith('/') ? volumeAt(await storage.realpath(file)) : null;
}

async function volumeAt(path: string): Promise<ResolvedVolume | null> {
  const stats = await storage.identify(path);
  if (stats.isFile()) return { path, localId: `${stats.dev} ${stats.ino}`, sysfsDirectory: null };
  if (!stats.isBlockDevice()) return null;
  const majorMinor = majorMinorOf(stats.rdev);
  return { path, localId: majorMinor, sysfsDirectory: `/sys/dev/block/${majorMinor}` };
}

async function identityOf({ path, sysfsDirectory }: ResolvedVolume): Promise<VolumeIdentity> {
  const file = sysfsDirectory === null ? path : await loopBackingFile(sysfsDirectory);
  return {
    isDevice: sysfsDirectory !== null,
    issued: sysfsDirectory === null ? [] : await uniqueDeviceNames(sysfsDirectory),
    inode: file === null ? null : await stableInodeOf(file),
    probe: null,
  };
}

async function describeVolume(volume: ResolvedVolume): Promise<FoundVolume> {
  const { path, localId, sysfsDirectory } = volume;
  const identity = await identityOf(volume);
  if (sysfsDirectory === null)
    return { identity, localId, probes: await readProbeTokens(path), label: '' };
  return {
    identity,
    localId,
    probes: null,
    label: await deviceLabelOf(sysfsDirectory),
    writes: await writeCounterStampOf(sysfsDirectory),
  };
}
