/** The NBD server from which dwcp reads a running QEMU's disks. QEMU allows only one such server. */
import { DwcpError } from '../../../util/errors.ts';
import { command, type QmpSequence, runCommand, tryCommands } from '../qmp-sequence.ts';
import { isDwcpName, isPassBitmap } from './bitmaps.ts';
import { parseBlockNodes, parseExportIds } from './block-nodes.ts';

/**
 * Starts QEMU's NBD server on the socket `path`. Fails while another program has an export.
 * `hasSocket` says that `path` exists, so dwcp's server from an earlier migration may still run.
 */
export function* startNbdServer(path: string, hasSocket: boolean): QmpSequence<void> {
  const foreignExportId = parseExportIds(yield* runCommand('query-block-exports')).find(
    (id) => !isDwcpName(id),
  );
  if (foreignExportId !== undefined) {
    const what = `cannot copy the disks: QEMU is serving a disk to another program, as NBD export "${foreignExportId}"`;
    throw new DwcpError('ERR_DWCP_GUEST_STATE', what, {
      hint: 'Wait until that backup or copy has ended, or end it with block-export-del.',
    });
  }
  yield* cleanUpAfterDiskCopy(hasSocket);
  yield* runCommand('nbd-server-start', { addr: { type: 'unix', data: { path } } });
}

/**
 * Cleans up after a disk copy that may never have begun. The socket may be stale, so a server with
 * only another program's exports stays.
 */
export function* removeCopyLeftovers(hasSocket: boolean): QmpSequence<void> {
  const exportIds = hasSocket ? parseExportIds(yield* runCommand('query-block-exports')) : [];
  const isForeignServer = exportIds.length > 0 && !exportIds.some(isDwcpName);
  yield* cleanUpAfterDiskCopy(hasSocket && !isForeignServer);
}

/**
 * Stops dwcp's NBD server, if it runs, and removes the temporary dirty bitmaps. The bitmaps kept for
 * a migration back stay.
 */
function* cleanUpAfterDiskCopy(hasSocket: boolean): QmpSequence<void> {
  // QEMU refuses if no server runs. A socket outlives a power cut, and libvirt may then give its
  // directory to the domain's next QEMU.
  if (hasSocket) yield* tryCommands(command('nbd-server-stop'));
  for (const { name: node, bitmaps } of parseBlockNodes(
    yield* runCommand('query-named-block-nodes'),
  )) {
    for (const { name } of bitmaps) {
      if (isPassBitmap(name)) yield* runCommand('block-dirty-bitmap-remove', { node, name });
    }
  }
}

/** Stops dwcp's NBD server and removes its temporary dirty bitmaps, if the server's socket exists. */
export function* stopNbdServer(hasSocket: boolean): QmpSequence<void> {
  if (hasSocket) yield* cleanUpAfterDiskCopy(true);
}
