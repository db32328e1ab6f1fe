/** Where the disks of an arriving VM land. Every refusal comes from here, before anything is written. */
import { existsSync, lstatSync, realpathSync, statfsSync, statSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';
import { DwcpError } from '../../../../util/errors.ts';
import { formatBytes } from '../../../../util/units.ts';
import type { Base, CopiedDisk, Holding } from '../disk-terms.ts';
import { deviceBytesFor } from './devices.ts';
import { type FoundImage, identityOf, inspectImage, isDevice, likenessOf } from './files.ts';
import type { ImageRecords, StoredRecord } from './records.ts';

export interface Arrival {
  readonly records: ImageRecords;
  readonly vm: string;
  readonly migrationId: string;
  /** The epoch under which the VM will run here. */
  readonly epoch: number;
}

/** A disk, with the parts of it that this host has under the source's own paths. */
export interface ComingDisk {
  readonly disk: CopiedDisk;
  readonly base: Base | null;
  readonly hasMedium: boolean;
}

export interface Target extends ComingDisk {
  readonly file: string;
  /** `zeros`: the image is yet to be made. */
  readonly holds: Holding;
  /** The target is a device that reaches beyond its raw disk. */
  readonly isOversized: boolean;
  /** The image's record from before this move. */
  readonly record: StoredRecord | null;
}

export async function lookFor(disk: CopiedDisk, records: ImageRecords): Promise<ComingDisk> {
  // An image with a record may be written by a later move, so nothing is built on that image.
  const isHere = async (file: string, likeness: string | null): Promise<boolean> =>
    likeness !== null &&
    records.about([file]).length === 0 &&
    (await likenessOf(file)) === likeness;
  const hasMedium = disk.target === null && (await isHere(disk.file, disk.likeness));
  for (const base of disk.bases) {
    if (await isHere(base.file, base.likeness)) return { disk, base, hasMedium };
  }
  return { disk, base: null, hasMedium };
}

/** Throws `ERR_DWCP_LOCAL_DISK` or `ERR_DWCP_NO_ROOM`, and changes nothing. */
export function chooseTargets(disks: readonly ComingDisk[], arrival: Arrival): readonly Target[] {
  const targets = disks.map((coming) => chooseTarget(coming, arrival));
  const taken = new Set(disks.flatMap(({ base }) => (base === null ? [] : placeOf(base.file))));
  for (const { disk, file } of targets.filter(({ hasMedium }) => !hasMedium)) {
    if (taken.has(placeOf(file))) throw unfit(disk, file, 'another image of this VM lies there');
    taken.add(placeOf(file));
  }
  requireRoom(targets);
  return targets;
}

function chooseTarget(coming: ComingDisk, arrival: Arrival): Target {
  const { disk, hasMedium } = coming;
  const file = hasMedium ? disk.file : (disk.target ?? usualFile(disk, arrival));
  const deviceBytes = isDevice(file) ? (inspectImage(file)?.fileBytes ?? 0) : 0;
  const place = {
    ...coming,
    file,
    isOversized: disk.format === 'raw' && deviceBytes > disk.sizeBytes,
  };
  if (hasMedium) return { ...place, holds: 'medium', record: null };
  const [record = null] = arrival.records.about([file]);
  return { ...place, record, holds: holdingOf(disk, file, record, arrival) };
}

function usualFile({ name, format }: CopiedDisk, { records, vm }: Arrival): string {
  const last = records.of(vm).find((record) => {
    // The drive may hold another disc by now, and the operator's own file is no place for that disc.
    if (record.isReadOnly && dirname(record.file) !== records.folderOf(vm)) return false;
    return record.disk === name && record.format === format && existsSync(record.file);
  });
  return last?.file ?? join(records.folderOf(vm), `${name}.${format}`);
}

function holdingOf(
  disk: CopiedDisk,
  file: string,
  record: StoredRecord | null,
  { vm, epoch }: Arrival,
): Holding {
  const found = inspectImage(file);
  if (found === null) {
    requirePlace(disk, file);
    return 'zeros';
  }
  if (found.isBusy) throw unfit(disk, file, 'a process uses it, or it is mounted');
  if (record !== null && (record.vm !== vm || record.disk !== disk.name)) {
    const hint = `Name another target. If that disk is history, remove ${record.path}.`;
    throw unfit(disk, file, `it is disk "${record.disk}" of "${record.vm}"`, hint);
  }
  if (found.fileBytes === 0 && !found.isDevice) return 'zeros';
  const whyForeign = whyNotOurs(found, record);
  if (whyForeign !== null) {
    const misfit = misfitOf(disk, found);
    if (misfit !== null) throw unfit(disk, file, misfit);
    // A guest may have written the qcow2 header on a device, and a header can name any file of this host.
    if (disk.mayOverwrite) return found.isDevice && disk.format === 'qcow2' ? 'zeros' : 'unknown';
    const hint = `Name another target. If nobody needs what is in there: --disk ${disk.name}=${file} --overwrite.`;
    throw unfit(disk, file, whyForeign, hint);
  }
  if (record?.format !== disk.format || sizeOf(disk, found) !== disk.sizeBytes) return 'zeros';
  const isLast = record.state === 'left' && record.epoch === epoch - 1;
  return isLast && disk.recordedEpoch === record.epoch ? 'departure' : 'unknown';
}

function whyNotOurs(
  { isDevice, writtenMs }: FoundImage,
  record: StoredRecord | null,
): string | null {
  if (isDevice) return 'a device does not tell who wrote to it last';
  if (record === null) return 'it is no copy that the VM left here';
  if (record.state === 'here' && record.isReadOnly !== true) {
    return 'the VM ran with it and never moved away, so it may hold writes that are nowhere else';
  }
  const isUntouched = record.writtenMs === 0 || record.writtenMs === writtenMs;
  return isUntouched ? null : 'somebody wrote to it since the VM left';
}

function misfitOf(disk: CopiedDisk, found: FoundImage): string | null {
  if (found.isDevice) {
    const neededBytes = deviceBytesFor(disk);
    if (found.fileBytes >= neededBytes) return null;
    return `it is too small, with ${found.fileBytes} bytes where the full disk takes ${neededBytes} as ${disk.format}`;
  }
  const format = found.qcow2 === null ? 'raw' : 'qcow2';
  if (format !== disk.format) return `its format is ${format}, and that of the disk ${disk.format}`;
  if (format === 'qcow2' && found.qcow2?.snapshots !== 0) return 'it has internal snapshots';
  const sizeBytes = sizeOf(disk, found);
  if (sizeBytes === disk.sizeBytes) return null;
  const how = sizeBytes < disk.sizeBytes ? 'small' : 'large';
  return `it is too ${how}, with ${sizeBytes} bytes for a disk of ${disk.sizeBytes}`;
}

function sizeOf({ format }: CopiedDisk, { fileBytes, qcow2 }: FoundImage): number {
  return format === 'raw' ? fileBytes : (qcow2?.sizeBytes ?? 0);
}

function requirePlace(disk: CopiedDisk, file: string): void {
  if (disk.target !== null && !statSync(dirname(file), { throwIfNoEntry: false })?.isDirectory()) {
    throw unfit(disk, file, 'there is no such folder');
  }
  if (lstatSync(file, { throwIfNoEntry: false }))
    throw unfit(disk, file, 'it is no file or block device');
  // A mistyped volume would become a file in memory, and be gone with the next reboot.
  if (/^\/dev\/(?!shm\/)/.test(placeOf(file))) throw unfit(disk, file, 'there is no such device');
}

/** Disks that land on one file system count together. */
function requireRoom(targets: readonly Target[]): void {
  const needed = new Map<number, number>();
  for (const { disk, file, base, hasMedium, holds } of targets) {
    if (hasMedium || isDevice(file)) continue;
    let folder = dirname(file);
    while (!existsSync(folder)) folder = dirname(folder);
    const { dev } = statSync(folder);
    const wantedBytes = base === null && holds !== 'departure' ? disk.usedBytes : disk.topBytes;
    const moreBytes = Math.max(0, wantedBytes - (inspectImage(file)?.usedBytes ?? 0));
    const sumBytes = (needed.get(dev) ?? 0) + moreBytes;
    needed.set(dev, sumBytes);
    const { bavail, bsize } = statfsSync(folder);
    if (sumBytes <= bavail * bsize) continue;
    const what = `with disk "${disk.name}" the VM needs ${formatBytes(sumBytes)} in ${folder}, where ${formatBytes(bavail * bsize)} are free`;
    throw new DwcpError('ERR_DWCP_NO_ROOM', what, {
      hint: `Free space there, or name another place: --disk ${disk.name}=PATH.`,
    });
  }
}

/** The same for all names of an image, also before the image is made. */
function placeOf(file: string): string {
  const folder = dirname(file);
  return (
    identityOf(file) ?? join(existsSync(folder) ? realpathSync(folder) : folder, basename(file))
  );
}

function unfit(
  { name }: CopiedDisk,
  file: string,
  why: string,
  hint = `Name another target: --disk ${name}=PATH.`,
): DwcpError {
  const what = `disk "${name}" cannot land in ${file}: ${why}`;
  return new DwcpError('ERR_DWCP_LOCAL_DISK', what, { hint });
}
