/** Finds the taps and macvtaps that a process has open. */

import { basename } from 'node:path';
import { HOST_FILES } from '../../../system/host-files.ts';
import { allPids, linkTargetOf, openFdPathsOf, readTextOrEmpty } from '../../process/find.ts';
import { storage } from '../../storage/storage.ts';
import { majorMinorOf } from '../../vmm/volumes/devices.ts';

/** The interface behind each descriptor of the process. Empty if the process cannot be inspected. */
export async function interfaceNamesByFd(pid: number): Promise<ReadonlyMap<string, string>> {
  // Only its device number identifies a macvtap, and asking for that also asks the VM's storage.
  const hasMacvtaps = ['macvtap', 'ipvtap'].some(
    (kind) => HOST_FILES.listDirectory(`/sys/class/${kind}`).length > 0,
  );
  const names = (openFdPathsOf(pid) ?? []).map(async (path) => {
    const fd = basename(path);
    const tap = /^iff:\s*(\S+)/m.exec(readTextOrEmpty(`/proc/${pid}/fdinfo/${fd}`))?.[1];
    const name = tap ?? (hasMacvtaps ? await macvtapAt(path) : undefined);
    return name === undefined ? [] : [[fd, name] as const];
  });
  return new Map((await Promise.all(names)).flat());
}

/** A macvtap's character device, as `MAJOR:MINOR`. Empty if sysfs does not show the interface. */
export function macvtapDeviceNumber(name: string, ifindex: number): string {
  return readTextOrEmpty(`/sys/class/net/${name}/macvtap/tap${ifindex}/dev`).trim();
}

/** The character devices that any QEMU has open, as `MAJOR:MINOR`. */
export async function devicesOpenInQemus(): Promise<ReadonlySet<string | null>> {
  const paths = allPids()
    .filter((pid) => /qemu|kvm/.test(linkTargetOf(`/proc/${pid}/exe`)))
    .flatMap((pid) => openFdPathsOf(pid) ?? []);
  return new Set(await Promise.all(paths.map(charDeviceNumberAt)));
}

/** The numbers of the character device at `path`, as `MAJOR:MINOR`. Null for anything else. */
export async function charDeviceNumberAt(path: string): Promise<string | null> {
  // Sockets, pipes and event descriptors have no path, and need no thread.
  if (/^\w+:/.test(linkTargetOf(path))) return null;
  try {
    const stat = await storage.identify(path);
    if (!stat.isCharacterDevice()) return null;
    return majorMinorOf(stat.rdev);
  } catch {
    return null;
  }
}

async function macvtapAt(path: string): Promise<string | undefined> {
  const device = await charDeviceNumberAt(path);
  if (device === null) return undefined;
  return /\/net\/([^/]+)\/(?:mac|ip)vtap\//.exec(linkTargetOf(`/sys/dev/char/${device}`))?.[1];
}
