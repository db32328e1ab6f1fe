/** Where this host's libvirt keeps its sockets and files, whichever of its daemons it uses. */
import { existsSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';
import { DEFAULT_LIBVIRT_SOCKET } from '../../../ports/libvirt/daemon.ts';
import { readTextOrEmpty } from '../../process/find.ts';

/** The monolithic daemon, and the modular one that runs QEMU. */
export const LIBVIRT_DAEMON_NAMES: readonly string[] = ['libvirtd', 'virtqemud'];

/**
 * The root directory of the libvirt that listens on `socket`: empty, unless it lives in a container
 * or another mount namespace.
 */
export function libvirtRootOf(socket: string): string {
  return /^(.*?)(?:\/var)?\/run\/libvirt\/[^/]+$/.exec(socket)?.[1] ?? '';
}

/** The sockets to try, in the order that virsh does. libvirtd's usual one stands for virtqemud's too. */
export function candidateSocketsFor(socket: string): readonly string[] {
  if (basename(socket) !== basename(DEFAULT_LIBVIRT_SOCKET)) return [socket];
  return [join(dirname(socket), 'virtqemud-sock'), socket];
}

/** A daemon runs, or systemd starts one for the first client. */
export function hasSocket(socket: string): boolean {
  return candidateSocketsFor(socket).some((path) => existsSync(path));
}

/** A libvirt that is stopped still starts its domains at the next boot. */
export function isLibvirtInstalled(socket: string): boolean {
  const configuration = `${libvirtRootOf(socket)}/etc/libvirt/qemu`;
  return hasSocket(socket) || existsSync(configuration) || existsSync(`${configuration}.conf`);
}

/** Whether `libvirt-guests` is set to save domains when the host shuts down. */
export function savesAtShutdown(socket: string): boolean {
  const settings = readTextOrEmpty(`${libvirtRootOf(socket)}/etc/default/libvirt-guests`);
  return [...settings.matchAll(/^ON_SHUTDOWN=["']?(\w*)/gm)].at(-1)?.[1] === 'suspend';
}

export function daemonPids(socket: string): readonly number[] {
  return LIBVIRT_DAEMON_NAMES.flatMap((daemon) => {
    const pid = Number(readTextOrEmpty(`${libvirtRootOf(socket)}/run/${daemon}.pid`));
    return readTextOrEmpty(`/proc/${pid}/comm`).trim() === daemon ? pid : [];
  });
}
