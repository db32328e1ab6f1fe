/** Where this host's libvirt keeps its sockets and files, whichever of its daemons it uses. */
import { existsSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';
import { DEFAULT_LIBVIRT_SOCKET } from '../../../ports/libvirt/daemon.ts';
import { textOf } from '../../vmm/find-process.ts';

/** The monolithic daemon, and the modular one that runs QEMU. */
export const DAEMONS: readonly string[] = ['libvirtd', 'virtqemud'];

/**
 * The root directory of the libvirt that listens on `socket`: empty, unless it lives in a container
 * or another mount namespace.
 */
export function rootOf(socket: string): string {
  return /^(.*?)(?:\/var)?\/run\/libvirt\/[^/]+$/.exec(socket)?.[1] ?? '';
}

/** The sockets to try, in the order that virsh does. libvirtd's usual one stands for virtqemud's too. */
export function socketsFor(socket: string): readonly string[] {
  if (basename(socket) !== basename(DEFAULT_LIBVIRT_SOCKET)) return [socket];
  return [join(dirname(socket), 'virtqemud-sock'), socket];
}

/** A daemon runs, or systemd starts one for the first client. */
export function hasSocket(socket: string): boolean {
  return socketsFor(socket).some((path) => existsSync(path));
}

/** A libvirt that is stopped still starts its domains at the next boot. */
export function isInstalled(socket: string): boolean {
  const configuration = `${rootOf(socket)}/etc/libvirt/qemu`;
  return hasSocket(socket) || existsSync(configuration) || existsSync(`${configuration}.conf`);
}

export function daemonPids(socket: string): readonly number[] {
  return DAEMONS.flatMap((daemon) => {
    const pid = Number(textOf(`${rootOf(socket)}/run/${daemon}.pid`));
    return textOf(`/proc/${pid}/comm`).trim() === daemon ? pid : [];
  });
}
