/** Finds the taps and macvtaps that a process has open. */

import { readdirSync } from 'node:fs';
import { blockingStorage } from '../../storage/storage.ts';
import { allPids, linkTargetOf, readTextOrEmpty } from '../../vmm/find-process.ts';

/** Also in a chroot, or for a node that was made elsewhere. */
const DEVICE_PATH_PATTERN = /\/dev\/|(?:tap|tun)\d*(?: \(deleted\))?$/;

/** The interface behind each descriptor of the process. Empty if the process cannot be inspected. */
export function interfaceNamesByFd(pid: number): ReadonlyMap<string, string> {
  return new Map(
    openCharDevicesOf(pid).flatMap(([fd, device]) => {
      const tap = /^iff:\s*(\S+)/m.exec(readTextOrEmpty(`/proc/${pid}/fdinfo/${fd}`))?.[1];
      const macvtap = /\/net\/([^/]+)\/(?:mac|ip)vtap\//.exec(
        linkTargetOf(`/sys/dev/char/${device}`),
      );
      const name = tap ?? macvtap?.[1];
      return name === undefined ? [] : [[fd, name] as const];
    }),
  );
}

/** A macvtap's character device, as `MAJOR:MINOR`. Empty if sysfs does not show the interface. */
export function macvtapDeviceNumber(name: string, ifindex: number): string {
  return readTextOrEmpty(`/sys/class/net/${name}/macvtap/tap${ifindex}/dev`).trim();
}

export function isOpenInQemu(device: string): boolean {
  return allPids()
    .filter((pid) => /qemu|kvm/.test(linkTargetOf(`/proc/${pid}/exe`)))
    .some((pid) => openCharDevicesOf(pid).some(([, open]) => open === device));
}

/** The numbers of the character device at `path`, as `MAJOR:MINOR`. Null for anything else. */
export function charDeviceNumberAt(path: string): string | null {
  try {
    const stat = blockingStorage.stat(path);
    if (!stat.isCharacterDevice()) return null;
    const { rdev } = stat;
    return `${(rdev >> 8n) & 0xfffn}:${(rdev & 0xffn) | ((rdev >> 12n) & 0xfff00n)}`;
  } catch {
    return null;
  }
}

function openCharDevicesOf(pid: number): readonly (readonly [fd: string, device: string])[] {
  const directory = `/proc/${pid}/fd`;
  try {
    return readdirSync(directory).flatMap((fd) => {
      // The link comes first, so that the storage of the VM's disks is not asked.
      if (!DEVICE_PATH_PATTERN.test(linkTargetOf(`${directory}/${fd}`))) return [];
      const device = charDeviceNumberAt(`${directory}/${fd}`);
      return device === null ? [] : [[fd, device] as const];
    });
  } catch {
    return []; // The process has ended, or belongs to another user.
  }
}
