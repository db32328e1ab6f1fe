/** Reads from sysfs what the storage calls a block device. `node` is the device's directory there. */

import { readdir, readFile, realpath, stat } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { kernelBootId } from '../../../system/boot-id.ts';
import { nullUnlessFailed } from '../../failed-reads.ts';
import { NAMES_MAX } from './schemas.ts';

const SECTOR_BYTES = 512;
/** Other forms are built from a model and a serial number, which virtual disks have in common. */
const UNIQUE_WWID = /^(?:naa|eui|uuid)\.(?=.*[1-9a-f])[0-9a-f-]{16,64}$/;
/** Unless it is configured otherwise, every server of tgt counts its volumes from here. */
const TGT_DEFAULT = /^naa\.(?:60{16}e|30{6})/;

/** See `VolumeIdentity.issued`. Empty unless every disk under the device has a unique name. */
export async function issuedNames(link: string, sysfs = '/sys'): Promise<readonly string[]> {
  const node = await realpath(link).catch(() => link);
  const start = await attribute(node, 'start');
  if (start !== '')
    return (await issuedNames(dirname(node), sysfs)).map((disk) => `${disk}/part:${start}`);
  const rbd = /^rbd(\d+)$/.exec(basename(node))?.[1];
  if (rbd !== undefined) return cephNames(join(sysfs, 'bus/rbd/devices', rbd));
  const wwid = (await attribute(node, 'wwid')) || (await attribute(node, 'device/wwid'));
  if (wwid !== '') return UNIQUE_WWID.test(wwid) && !TGT_DEFAULT.test(wwid) ? [`wwid:${wwid}`] : [];
  const part = await stackedDeviceSuffix(node);
  if (part === null) return [];
  const lower = (await readdir(join(node, 'slaves')).catch(nullUnlessFailed)) ?? [];
  const below = await Promise.all(
    lower.map((name) => issuedNames(join(node, 'slaves', name), sysfs)),
  );
  if (below.some((names) => names.length === 0)) return [];
  // A snapshot or a cache slips a hidden volume under a logical volume, which stays the same one.
  const group = /^\/LVM-\w{32}/.exec(part)?.[0];
  const names = below.flat().map((name) => `${group ? name.split(group)[0] : name}${part}`);
  return [...new Set(names)].sort().slice(0, NAMES_MAX);
}

/** See `FoundVolume.label`. */
export async function labelOf(node: string): Promise<string> {
  const names = ['size', 'start', 'dm/uuid', 'wwid', 'device/wwid', 'serial', 'loop/backing_file'];
  return (await Promise.all(names.map((name) => attribute(node, name)))).filter(Boolean).join(' ');
}

/** See `FoundVolume.writes`. */
export async function readWriteCounters(node: string): Promise<string | undefined> {
  const counters = (await attribute(node, 'stat')).split(/\s+/);
  const [written, discarded] = [counters[6], counters[13]];
  // A device that a VM has run on counts nothing only if its statistics are turned off.
  if (!Number(written)) return undefined;
  return `${kernelBootId()} ${await attribute(node, 'diskseq')} ${written} ${discarded}`;
}

/** The file that a loop device shows in full. Null for other devices, and if it is out of sight. */
export async function loopFile(node: string): Promise<string | null> {
  const file = await attribute(node, 'loop/backing_file');
  const stats = await stat(file).catch(nullUnlessFailed);
  const sectors = Number(await attribute(node, 'size'));
  return stats?.isFile() && Math.floor(stats.size / SECTOR_BYTES) === sectors ? file : null;
}

/**
 * What a stacked device adds to the names of those below it. LVM's UUID alone would not do, because
 * a clone of the disk keeps it. Null for other kinds, such as DRBD, which is shared above local disks.
 */
async function stackedDeviceSuffix(node: string): Promise<string | null> {
  const uuid = await attribute(node, 'dm/uuid');
  if (uuid.startsWith('mpath-')) return '';
  if (uuid.startsWith('LVM-')) return `/${uuid}`;
  return (await attribute(node, 'md/level')) === '' ? null : '/md';
}

async function cephNames(mapping: string): Promise<readonly string[]> {
  const keys = ['cluster_fsid', 'pool_id', 'image_id', 'snap_id'];
  const ids = await Promise.all(keys.map((key) => attribute(mapping, key)));
  return ids.includes('') ? [] : [`rbd:${ids.join(':')}`];
}

async function attribute(node: string, name: string): Promise<string> {
  return (await readFile(join(node, name), 'utf8').catch(() => '')).trim();
}
