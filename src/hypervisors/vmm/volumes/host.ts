/** The real implementation of `VolumeHost`. */

import { statSync } from 'node:fs';
import { realpath, stat } from 'node:fs/promises';
import type { FoundVolume, KnownFile, VolumeHost } from '../../../ports/volumes.ts';
import { cephImageOf } from '../../../protocols/vmm/disks/ceph-names.ts';
import { kernelBootId } from '../../../system/boot-id.ts';
import { systemClock } from '../../../system/clock.ts';
import { HOST_FILES } from '../../../system/host-files.ts';
import { mountSourceOf } from '../../../system/mount-table.ts';
import type { Completion } from '../../../util/errors.ts';
import { complete } from '../../../util/promised.ts';
import { nullUnlessFailed } from '../../failed-reads.ts';
import { type CephAccess, findCephImage } from './ceph.ts';
import { issuedNames, labelOf, loopFile, readWriteCounters } from './devices.ts';
import { KeyedSerialQueue } from './keyed-serial-queue.ts';
import { hasProbe, inodeOf, readProbes, writeProbe } from './probes.ts';
import { sampleVolume } from './samples.ts';

interface ResolvedVolume {
  readonly path: string;
  readonly localId: string;
  /** A block device's directory in sysfs. Null for a file. */
  readonly node: string | null;
}

/** Storage that hangs blocks a thread for each call, and the log's fsync needs one of Node's four. */
const storageQueues = new KeyedSerialQueue();

export function realVolumeHost(ceph: CephAccess = {}): VolumeHost {
  const mounts = statSync('/proc/self/ns/mnt', { throwIfNoEntry: false })?.ino;
  return {
    clock: systemClock(),
    machine: `${kernelBootId()} ${mounts}`,
    find: (file, done) => {
      const image = cephImageOf(file);
      if (image === null) return runOnVolume(file, find, done);
      complete(() => findCephImage(image, ceph), done);
    },
    isUnchanged: (file, knownFile, done) =>
      complete(
        () =>
          storageQueues.run(storageOf(file), () => isUnchanged(file, knownFile)).catch(() => false),
        done,
      ),
    writeProbe: (file, purpose, done) =>
      runOnVolume(
        file,
        async ({ path, node }) => (node ? null : writeProbe(path, purpose).catch(() => null)),
        done,
      ),
    sample: (file, depth, done) => runOnVolume(file, ({ path }) => sampleVolume(path, depth), done),
  };
}

function runOnVolume<T>(
  file: string,
  work: (volume: ResolvedVolume) => Promise<T | null>,
  done: Completion<T | null>,
): void {
  const working = storageQueues.run(storageOf(file), () =>
    resolve(file).then((volume) => volume && work(volume)),
  );
  // A volume whose storage fails is not missing, and must not slip past its checks as if it were.
  complete(() => working.catch((error) => nullUnlessFailed(error, file)), done);
}

/** The device, or the server or disk of the file's mount. It is found without touching that storage. */
function storageOf(file: string): string {
  return file.startsWith('/dev/') ? file : mountSourceOf(HOST_FILES, file).replace(/:\/.*/, '');
}

async function isUnchanged(file: string, { localId, probe }: KnownFile): Promise<boolean> {
  const { dev, ino } = await stat(file, { bigint: true });
  return `${dev} ${ino}` === localId && (probe === null || hasProbe(file, probe));
}

async function resolve(file: string): Promise<ResolvedVolume | null> {
  if (!file.startsWith('/')) return null;
  const stats = await stat(file, { bigint: true });
  const path = await realpath(file);
  if (stats.isFile()) return { path, localId: `${stats.dev} ${stats.ino}`, node: null };
  if (!stats.isBlockDevice()) return null;
  const { rdev } = stats;
  const numbers = `${(rdev >> 8n) & 0xfffn}:${(rdev & 0xffn) | ((rdev >> 12n) & 0xfff00n)}`;
  return { path, localId: numbers, node: `/sys/dev/block/${numbers}` };
}

async function find({ path, localId, node }: ResolvedVolume): Promise<FoundVolume> {
  if (node === null) {
    const identity = { isDevice: false, issued: [], inode: await inodeOf(path), probe: null };
    return { identity, localId, probes: await readProbes(path), label: '' };
  }
  const file = await loopFile(node);
  const inode = file === null ? null : await inodeOf(file);
  const identity = { isDevice: true, issued: await issuedNames(node), inode, probe: null };
  return {
    identity,
    localId,
    probes: null,
    label: await labelOf(node),
    writes: await readWriteCounters(node),
  };
}
