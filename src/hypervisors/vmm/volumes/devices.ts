/** Reads from sysfs what the storage calls a block device. `sysfsDirectory` is the device's directory there. */

import { readdir, readFile, realpath } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { STORAGE_ISSUED_NAMES_MAX } from '../../../ports/volumes.ts';
import { kernelBootId } from '../../../system/boot-id.ts';
import { nullIfAbsentOrDenied } from '../../storage/failed-reads.ts';
import { storage } from '../../storage/storage.ts';

const SECTOR_BYTES = 512;
/** Other forms are built from a model and a serial number, which virtual disks have in common. */
const UNIQUE_WWID = /^(?:naa|eui|uuid)\.(?=.*[1-9a-f])[0-9a-f-]{16,64}$/;
/** Unless it is configured otherwise, every server of tgt counts its volumes from here. */
const TGT_DEFAULT_WWID = /^naa\.(?:60{16}e|30{6})/;

/** See `VolumeIdentity.issued`. Empty unless every disk under the device has a unique name. */
export async function uniqueDeviceNames(link: string, sysfs = '/sys'): Promise<readonly string[]> {
  const sysfsDirectory = await realSysfsDirectory(link);
  const start = await readSysfsAttribute(sysfsDirectory, 'start');
  if (start !== '') {
    const number = await readSysfsAttribute(sysfsDirectory, 'partition');
    // A host that reaches the disk through multipath knows only the partition's number.
    return (await uniqueDeviceNames(dirname(sysfsDirectory), sysfs)).flatMap((disk) => [
      `${disk}/part:${start}`,
      ...(number === '' ? [] : [`${disk}/number:${number}`]),
    ]);
  }
  const rbd = /^rbd(\d+)$/.exec(basename(sysfsDirectory))?.[1];
  if (rbd !== undefined) return rbdImageNames(join(sysfs, 'bus/rbd/devices', rbd));
  const wwid =
    (await readSysfsAttribute(sysfsDirectory, 'wwid')) ||
    (await readSysfsAttribute(sysfsDirectory, 'device/wwid'));
  if (wwid !== '')
    return UNIQUE_WWID.test(wwid) && !TGT_DEFAULT_WWID.test(wwid) ? [`wwid:${wwid}`] : [];
  const stackSuffix = await stackedDeviceSuffix(sysfsDirectory);
  if (stackSuffix === null) return [];
  const slaveDevices =
    (await readdir(join(sysfsDirectory, 'slaves')).catch(nullIfAbsentOrDenied)) ?? [];
  const slaveNames = await Promise.all(
    slaveDevices.map((name) => uniqueDeviceNames(join(sysfsDirectory, 'slaves', name), sysfs)),
  );
  if (slaveNames.some((names) => names.length === 0)) return [];
  // A snapshot or a cache slips a hidden volume under a logical volume, which stays the same one.
  const volumeGroupPrefix = /^\/LVM-\w{32}/.exec(stackSuffix)?.[0];
  const names = slaveNames
    .flat()
    .map((name) => `${volumeGroupPrefix ? name.split(volumeGroupPrefix)[0] : name}${stackSuffix}`);
  return [...new Set(names)].sort().slice(0, STORAGE_ISSUED_NAMES_MAX);
}

/** See `FoundVolume.label`. */
export async function deviceLabelOf(sysfsDirectory: string): Promise<string> {
  const names = ['size', 'start', 'dm/uuid', 'wwid', 'device/wwid', 'serial', 'loop/backing_file'];
  return (await Promise.all(names.map((name) => readSysfsAttribute(sysfsDirectory, name))))
    .filter(Boolean)
    .join(' ');
}

/** See `FoundVolume.writes`. */
export async function writeCounterStampOf(sysfsDirectory: string): Promise<string | undefined> {
  const counters = (await readSysfsAttribute(sysfsDirectory, 'stat')).split(/\s+/);
  const [written, discardedSectors] = [counters[6], counters[13]];
  // A device that a VM has run on counts nothing only if its statistics are turned off.
  if (!Number(written)) return undefined;
  return `${kernelBootId()} ${await readSysfsAttribute(sysfsDirectory, 'diskseq')} ${written} ${discardedSectors}`;
}

/** The file that a loop device shows in full. Null for other devices, and if it is out of sight. */
export async function loopBackingFile(sysfsDirectory: string): Promise<string | null> {
  const file = await readSysfsAttribute(sysfsDirectory, 'loop/backing_file');
  const stats = await storage.stat(file).catch(nullIfAbsentOrDenied);
  const sectors = Number(await readSysfsAttribute(sysfsDirectory, 'size'));
  return stats?.isFile() && Math.floor(stats.size / SECTOR_BYTES) === sectors ? file : null;
}

/**
 * What a stacked device adds to the names of those below it. LVM's UUID alone would not do, because
 * a clone of the disk keeps it. Null for other kinds, such as DRBD, which is shared above local disks.
 */
async function stackedDeviceSuffix(sysfsDirectory: string): Promise<string | null> {
  const uuid = await readSysfsAttribute(sysfsDirectory, 'dm/uuid');
  if (uuid.startsWith('mpath-')) return '';
  if (uuid.startsWith('LVM-')) return `/${uuid}`;
  const partitionNumber = /^part(\d+)-/.exec(uuid)?.[1];
  if (partitionNumber !== undefined) return `/number:${partitionNumber}`;
  return (await readSysfsAttribute(sysfsDirectory, 'md/level')) === '' ? null : '/md';
}

async function rbdImageNames(rbdSysfsDirectory: string): Promise<readonly string[]> {
  const keys = ['cluster_fsid', 'pool_id', 'image_id', 'snap_id'];
  const ids = await Promise.all(keys.map((key) => readSysfsAttribute(rbdSysfsDirectory, key)));
  return ids.includes('') ? [] : [`rbd:${ids.join(':')}`];
}

/** A device's number as the kernel writes it, such as `8:16`. */
export function majorMinorOf(device: bigint): string {
  return `${(device >> 8n) & 0xfffn}:${(device & 0xffn) | ((device >> 12n) & 0xfff00n)}`;
}

export function realSysfsDirectory(link: string): Promise<string> {
  return realpath(link).catch(() => link);
}

export async function readSysfsAttribute(sysfsDirectory: string, name: string): Promise<string> {
  return (await readFile(join(sysfsDirectory, name), 'utf8').catch(() => '')).trim();
}
