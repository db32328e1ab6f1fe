/**
 * Acts as a VM's operator, who reaches it through a separate QMP monitor on whichever host it runs.
 */
import { existsSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { openQmp } from '../../src/hypervisors/vmm/launch.ts';

/**
 * QEMU arguments that give a VM a monitor for its operator. The monitor follows the VM when it
 * migrates.
 */
export const OPERATORS_MONITOR: readonly string[] = [
  ...['-chardev', 'socket,id=op,path=@RUN@/op,server=on,wait=off'],
  ...['-mon', 'chardev=op,mode=control'],
];

/** Sends a QMP command to the only VM in a host's data directory. */
export async function tell<T>(
  dataDir: string,
  command: string,
  options: Readonly<Record<string, unknown>> = {},
): Promise<T> {
  const guests = join(dataDir, 'qemu-guests');
  const [path] = readdirSync(guests)
    .map((directory) => join(guests, directory, 'op'))
    .filter((socket) => existsSync(socket));
  if (path === undefined) throw new Error(`no VM in ${guests} has a monitor`);
  const qmp = await openQmp({ path, onEvent: () => {}, onClose: () => {} });
  try {
    return await qmp.ask<T>(command, options);
  } finally {
    qmp.close();
  }
}

export async function statusOf(dataDir: string): Promise<string> {
  return (await tell<{ readonly status: string }>(dataDir, 'query-status')).status;
}
