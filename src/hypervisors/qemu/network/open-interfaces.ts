/** Finds the taps and macvtaps that a process has open. */
import { readdirSync, statSync } from 'node:fs';
import { allPids, linkTargetOf, readTextOrEmpty } from '../../vmm/find-process.ts';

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

/** Looks only at QEMUs, because examining a file of a dead NFS server would block. */
export function isOpenInQemu(device: string): boolean {
  return allPids()
    .filter((pid) => /qemu|kvm/.test(linkTargetOf(`/proc/${pid}/exe`)))
    .some((pid) => openCharDevicesOf(pid).some(([, open]) => open === device));
}

/** The numbers of the character device at `path`, as `MAJOR:MINOR`. Null for anything else. */
export function charDeviceNumberAt(path: string): string | null {
  try {
    const stat = statSync(path, { bigint: true });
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
      const device = charDeviceNumberAt(`${directory}/${fd}`);
      return device === null ? [] : [[fd, device] as const];
    });
  } catch {
    return []; // The process has ended, or belongs to another user.
  }
}
