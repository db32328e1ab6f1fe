/**
 * Reads why a domain's last QEMU ended from libvirt's log of it. libvirt writes that before it kills
 * a migration's source. Unlike the domain's state, the log outlasts an undefine and a reboot.
 */
import { closeSync, fstatSync, openSync, readSync } from 'node:fs';
import type { ExitCause } from '../../../ports/hypervisor.ts';
import { readOrNull } from '../../storage/failed-reads.ts';
import { libvirtRootOf } from './installation.ts';

const TAIL_BYTES = 64 << 10;

/** Implements `LibvirtDriverHost.exitCauseOf`. */
export function exitCauseOf(socket: string, name: string): ExitCause {
  const path = `${libvirtRootOf(socket)}/var/log/libvirt/qemu/${name}.log`;
  const lastRun = (readOrNull(() => readTail(path)) ?? '').split(': starting up libvirt').at(-1);
  const hasReason = (reason: string) => lastRun?.includes(`: shutting down, reason=${reason}\n`);
  if (hasReason('migrated')) return 'migrated';
  return hasReason('shutdown') || hasReason('destroyed') ? 'shutDown' : 'unknown';
}

function readTail(path: string): string {
  const descriptor = openSync(path, 'r');
  try {
    const tail = Buffer.alloc(TAIL_BYTES);
    const position = Math.max(0, fstatSync(descriptor).size - TAIL_BYTES);
    return tail.toString('latin1', 0, readSync(descriptor, tail, { position }));
  } finally {
    closeSync(descriptor);
  }
}
