/** Has a QEMU that has given up its images send its state. It takes them back if that fails. */
import { DwcpError } from '../../../util/errors.ts';
import { listOf, textOf } from '../answers.ts';
import { type QmpSequence, runCommand } from '../qmp-sequence.ts';
import { runStateOf } from '../status.ts';
import { trySetActive } from './images.ts';

/** QEMU's default is 128 MiB/s. */
const UNLIMITED_BYTES_PER_SEC = 2 ** 40;

export function* prepareToSave(): QmpSequence<void> {
  // An older QEMU would inactivate its images again at the end, and abort.
  if (!(yield* trySetActive(false)))
    throw new DwcpError('ERR_DWCP_UNSUPPORTED', 'saving a parked VM takes QEMU 10 or newer');
  const state = runStateOf(yield* runCommand('query-status'));
  if (state !== 'paused')
    throw new DwcpError('ERR_DWCP_GUEST_STATE', `its QEMU is not paused, but "${state}"`);
  // A device that cannot be saved fails this rehearsal, which leaves the images alone.
  yield* runCommand('xen-save-devices-state', { filename: '/dev/null', live: false });
  // libvirt restores a plain stream, and an earlier migration may have asked for another.
  const capabilities = listOf(yield* runCommand('query-migrate-capabilities'))
    .filter(({ capability, state }) => state === true && capability !== 'events')
    .map(({ capability }) => ({ capability: textOf(capability), state: false }));
  yield* runCommand('migrate-set-capabilities', { capabilities });
  yield* runCommand('migrate-set-parameters', { 'max-bandwidth': UNLIMITED_BYTES_PER_SEC });
}
