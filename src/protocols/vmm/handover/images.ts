/**
 * Makes a paused QEMU give up its images outside a migration, and take them back. An inactive image
 * is flushed and unlocked, and QEMU does not write to it even as it exits.
 */
import { DwcpError } from '../../../util/errors.ts';
import { isRefusal } from '../../migration/errors.ts';
import {
  command,
  type QmpSequence,
  runCommand,
  runCommands,
  tryCommands,
} from '../qmp-sequence.ts';
import { isPausedByMigration, isPostcopy, parseMigrationInfo, runStateOf } from '../status.ts';
import { refuseUnsafeWriteCaches } from './plan.ts';
import { queryBlockNodes } from './rbd.ts';

const EXPORT_ID = 'dwcp-activate';

export function* releaseImages(vm: string): QmpSequence<void> {
  refuseUnsafeWriteCaches(`park "${vm}"`, yield* queryBlockNodes());
  if (!(yield* trySetActive(false)) && !(yield* hasMigrationReleasedImages())) {
    // QEMU aborts if it inactivates an image twice.
    yield* activateByExport();
    // The one command before QEMU 10 that inactivates images without sending RAM. It needs no Xen.
    yield* runCommand('xen-save-devices-state', { filename: '/dev/null', live: true });
  }
  if (runStateOf(yield* runCommand('query-status')) !== 'running') return;
  throw new DwcpError('ERR_DWCP_GUEST_STATE', `cannot park "${vm}": it has woken or been resumed`);
}

/** Also for a VM that stays paused, so that no other QEMU can open its images. */
export function* reacquireImages(): QmpSequence<void> {
  // A migration's destination may have them by now. Its abort takes them back.
  if (isPausedByMigration(runStateOf(yield* runCommand('query-status')))) return;
  if (!(yield* trySetActive(true))) yield* activateByExport();
}

/** False before QEMU 10, which lacks the command. */
export function* trySetActive(active: boolean): QmpSequence<boolean> {
  try {
    yield* runCommand('blockdev-set-active', { active });
    return true;
  } catch (error) {
    if (isRefusal(error) && /has not been found/.test(String(error))) return false;
    throw error;
  }
}

/** QEMU activates a node before it exports it, even if no NBD server runs and the export fails. */
function* activateByExport(): QmpSequence<void> {
  for (const node of yield* queryBlockNodes()) {
    yield* tryCommands(
      command('block-export-add', { type: 'nbd', id: EXPORT_ID, 'node-name': node['node-name'] }),
      command('block-export-del', { id: EXPORT_ID }),
    );
  }
}

function* hasMigrationReleasedImages(): QmpSequence<boolean> {
  const [state, answer] = yield* runCommands(command('query-status'), command('query-migrate'));
  const migration = parseMigrationInfo(answer);
  const hasLeft = migration.status === 'completed' || isPostcopy(migration);
  return hasLeft && isPausedByMigration(runStateOf(state));
}
