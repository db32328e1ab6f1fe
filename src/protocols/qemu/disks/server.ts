/** The NBD server from which dwcp reads a running QEMU's disks. QEMU allows only one such server. */
import { DwcpError } from '../../../util/errors.ts';
import { ask, type Dialogue } from '../dialogue.ts';
import { isOurs, isPassBitmap } from './bitmaps.ts';
import { exportsIn, nodesIn } from './block-nodes.ts';

/** Fails while another program has an export. `isLeftOver`: dwcp's server of an earlier migration still runs. */
export function* startServer(path: string, isLeftOver: boolean): Dialogue<void> {
  const other = exportsIn(yield* ask('query-block-exports')).find((id) => !isOurs(id));
  if (other !== undefined) {
    const what = `QEMU is serving a disk to another program, as NBD export "${other}"`;
    throw new DwcpError('ERR_DWCP_GUEST_STATE', what, {
      hint: 'Wait until that backup or copy has ended, or end it with block-export-del.',
    });
  }
  yield* removeLeftovers(isLeftOver);
  yield* ask('nbd-server-start', { addr: { type: 'unix', data: { path } } });
}

/** Removes dwcp's server, if it runs, and the pass bitmaps of all disks. Home bitmaps and another program's server stay. */
export function* removeLeftovers(isServing: boolean): Dialogue<void> {
  if (isServing) yield* ask('nbd-server-stop');
  for (const { name: node, bitmaps } of nodesIn(yield* ask('query-named-block-nodes'))) {
    for (const { name } of bitmaps) {
      if (isPassBitmap(name)) yield* ask('block-dirty-bitmap-remove', { node, name });
    }
  }
}

/** Sends no command if dwcp runs no server in this QEMU. */
export function* stopServer(isServing: boolean): Dialogue<void> {
  if (isServing) yield* removeLeftovers(true);
}
