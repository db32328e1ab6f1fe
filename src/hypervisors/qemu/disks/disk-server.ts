/** The NBD server of a guest's QEMU, on a socket private to the agent. QEMU allows only one such server. */
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { DwcpError } from '../../../util/errors.ts';
import type { Qmp } from '../qmp.ts';
import { isOurs, removePassBitmaps } from './dirty-bitmaps.ts';

/** Returns the socket path. Throws `ERR_DWCP_GUEST_STATE` while another program has an export. */
export async function startDiskServer(qmp: Qmp, runDirectory: string): Promise<string> {
  const exports = await qmp.ask<readonly { readonly id: string }[]>('query-block-exports');
  const other = exports.find(({ id }) => !isOurs(id));
  if (other !== undefined) {
    const what = `QEMU serves a disk to somebody else, as export "${other.id}"`;
    throw new DwcpError('ERR_DWCP_GUEST_STATE', what, {
      hint: 'Wait until that backup or copy has ended, or end it with block-export-del.',
    });
  }
  await stopDiskServer(qmp, runDirectory);
  await removePassBitmaps(qmp);
  const path = socketIn(runDirectory);
  await qmp.ask('nbd-server-start', { addr: { type: 'unix', data: { path } } });
  return path;
}

/** Removes the server and pass bitmaps of a move, even an earlier agent's. Another program's server stays. */
export async function stopDiskServer(qmp: Qmp, runDirectory: string): Promise<void> {
  if (!existsSync(socketIn(runDirectory))) return;
  await qmp.ask('nbd-server-stop');
  await removePassBitmaps(qmp);
}

/** QEMU removes the socket when the server stops. */
function socketIn(runDirectory: string): string {
  return join(runDirectory, 'nbd');
}
