/** Finds the DRBD devices beneath a volume, through file systems, partitions and stacked devices. */

import { execFile } from 'node:child_process';
import { basename, dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { type DrbdSettings, drbdFlaw, supportsQuorum } from '../../../protocols/volumes/drbd.ts';
import { HOST_FILES } from '../../../system/host-files.ts';
import { mountSourceOf } from '../../../system/mount-table.ts';
import { nullIfAbsentOrDenied } from '../../storage/failed-reads.ts';
import { storage } from '../../storage/storage.ts';
import { majorMinorOf, readSysfsAttribute, realSysfsDirectory } from './devices.ts';

const DRBD_DEVICE_PATTERN = /^147:(\d+)$/;
const DRBDSETUP_TIMEOUT_MS = 5_000;
/** A host may have a thousand resources. */
const DRBDSETUP_OUTPUT_BYTES_MAX = 16 * 2 ** 20;

/** See `VolumeInspector.findReplicationFlaw`. */
export async function findReplicationFlaw(path: string): Promise<string | null> {
  const minors = await drbdMinorsBeneath(await deviceHolding(path));
  if (minors.length === 0) return null;
  const settings = await readDrbdSettings();
  for (const minor of minors) {
    const flaw = drbdFlaw(minor, settings);
    if (flaw !== null) return `is replicated by drbd${minor}, and ${flaw}`;
  }
  return null;
}

/** The devices are given as `MAJOR:MINOR`. */
export async function drbdMinorsBeneath(
  topDevices: readonly string[],
  sysfs = '/sys',
): Promise<readonly number[]> {
  const minors: number[] = [];
  // The loop also visits what it adds.
  const devices = new Set(topDevices);
  for (const device of devices) {
    const minor = DRBD_DEVICE_PATTERN.exec(device)?.[1];
    if (minor !== undefined) minors.push(Number(minor));
    for (const lower of await devicesDirectlyBeneath(device, sysfs)) devices.add(lower);
  }
  return minors;
}

/** The device that `path` is, or lies on. Empty if it is missing, or on a network file system. */
async function deviceHolding(path: string): Promise<readonly string[]> {
  const stats = await storage.identify(path).catch(nullIfAbsentOrDenied);
  if (stats === null) return [];
  const device = majorMinorOf(stats.isBlockDevice() ? stats.rdev : stats.dev);
  if (!device.startsWith('0:')) return [device];
  // Btrfs gives its files a made-up device.
  const source = mountSourceOf(HOST_FILES, await storage.realpath(path));
  if (!source?.startsWith('/dev/')) return [];
  const sourceStats = await storage.identify(source).catch(nullIfAbsentOrDenied);
  return sourceStats?.isBlockDevice() ? [majorMinorOf(sourceStats.rdev)] : [];
}

async function devicesDirectlyBeneath(device: string, sysfs: string): Promise<readonly string[]> {
  const directory = await realSysfsDirectory(join(sysfs, 'dev/block', device));
  const loopFile = await readSysfsAttribute(directory, 'loop/backing_file');
  if (loopFile !== '') return deviceHolding(loopFile);
  const isPartition = (await readSysfsAttribute(directory, 'partition')) !== '';
  const lowerDirectories = isPartition
    ? [dirname(directory)]
    : [...entriesOf(join(directory, 'slaves')), ...btrfsMembersBeside(directory, sysfs)];
  return Promise.all(lowerDirectories.map((each) => readSysfsAttribute(each, 'dev')));
}

/** The table of mounts names only one device of a Btrfs. */
function btrfsMembersBeside(directory: string, sysfs: string): readonly string[] {
  return entriesOf(join(sysfs, 'fs/btrfs'))
    .map((fileSystem) => entriesOf(join(fileSystem, 'devices')))
    .filter((members) => members.some((member) => basename(member) === basename(directory)))
    .flat();
}

function entriesOf(directory: string): readonly string[] {
  return HOST_FILES.listDirectory(directory).map((name) => join(directory, name));
}

async function readDrbdSettings(): Promise<DrbdSettings> {
  const version = /^version: (\S+)/.exec(HOST_FILES.readText('/proc/drbd') ?? '')?.[1] ?? null;
  if (!supportsQuorum(version)) return { version, shown: null };
  const options = { timeout: DRBDSETUP_TIMEOUT_MS, maxBuffer: DRBDSETUP_OUTPUT_BYTES_MAX };
  const shown = await promisify(execFile)('drbdsetup', ['show', 'all'], options).catch(() => null);
  return { version, shown: shown?.stdout ?? null };
}
