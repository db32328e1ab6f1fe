/**
 * The choice of road for a QEMU guest's memory, made by probing the running process. The direct road needs RAM in a
 * shared file that only QEMU writes, and a kernel that tracks QEMU's writes.
 */
import { readFileSync } from 'node:fs';
import type { MemoryRoad } from '../../../ports/hypervisor.ts';
import { DwcpError } from '../../../util/errors.ts';
import { allPids, descriptorLinks } from '../find-process.ts';
import type { Qmp } from '../qmp.ts';
import { SHARED_RAM } from '../ram-words.ts';
import { type FoundRam, type RamFile, trackRam } from './ram-files.ts';

/** Devices that write guest memory past QEMU's page tables, so a dirty scan would miss their writes. */
const WRITERS: ReadonlyMap<string, string> = new Map([
  ['/dev/vfio/', 'a passed-through device (VFIO)'],
  ['/dev/vhost-vdpa', 'a vhost-vdpa device'],
  ['/dev/vhost-scsi', 'a vhost-scsi device'],
]);

const UNDER_KVM = 'it runs under KVM, and migrations.directUnderKvm is set to false on this host';

/** A `stream` result names the obstacle to the direct road, and the remedy if there is any. */
export async function memoryRoad(
  qmp: Pick<Qmp, 'ask'>,
  pid: number,
  ram: FoundRam,
  directUnderKvm: boolean,
): Promise<MemoryRoad> {
  if ('reason' in ram) return stream(`${ram.reason}; what gives it one: ${SHARED_RAM}`);
  const { enabled } = await qmp.ask<{ readonly enabled: boolean }>('query-kvm');
  if (enabled && !directUnderKvm) return stream(UNDER_KVM);
  const writer = otherWriter(pid, ram.files);
  if (writer !== null) return stream(`${writer} writes to its RAM past QEMU`);
  return tryTracking(pid, ram.files);
}

function stream(reason: string): MemoryRoad {
  return { road: 'stream', reason };
}

function otherWriter(pid: number, files: readonly RamFile[]): string | null {
  for (const link of descriptorLinks(pid)) {
    for (const [prefix, name] of WRITERS) if (link.startsWith(prefix)) return name;
  }
  // `/proc/PID/maps` identifies a file by device and inode.
  const marks = files.map(({ device, inode }) => ` ${device} ${inode} `);
  const others = allPids().filter((each) => each !== pid && each !== process.pid);
  const other = others.find((each) => maps(each, marks));
  return other === undefined ? null : `process ${other}`;
}

function maps(pid: number, marks: readonly string[]): boolean {
  try {
    const text = readFileSync(`/proc/${pid}/maps`, 'utf8');
    return marks.some((mark) => text.includes(mark));
  } catch {
    return false; // Gone meanwhile.
  }
}

/** The probe closes the tracker at once, so no tracking state stays in QEMU. */
function tryTracking(pid: number, files: readonly RamFile[]): MemoryRoad {
  try {
    const { region, tracker } = trackRam(pid, files);
    tracker.close();
    region.close();
    return { road: 'direct', reason: null };
  } catch (error) {
    if (!(error instanceof DwcpError)) throw error;
    return stream(`this host does not tell what QEMU writes: ${error.message}`);
  }
}
