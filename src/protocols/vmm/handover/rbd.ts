/**
 * Acquires the exclusive locks of Ceph RBD images. A client asks the holder for the lock only when
 * it first writes, and an idle guest may do so after the source is gone. So dwcp writes zero bytes.
 */
import { type Fields, fieldsOf, listOf, textOf } from '../answers.ts';
import { displayName } from '../disks/ceph-names.ts';
import {
  command,
  type QmpSequence,
  runCommand,
  runCommands,
  tryCommands,
} from '../qmp-sequence.ts';

/** Other drivers complete an empty write without telling the node below. So does detect-zeroes. */
const PASS_THROUGH_DRIVERS: ReadonlySet<unknown> = new Set([
  'rbd',
  'raw',
  'throttle',
  'copy-on-read',
]);
/** A drive's name or a device's path, which becomes part of a monitor command. */
const DRIVE_NAME_PATTERN = /^[\w/][\w/.[\]-]*$/;

export interface RbdLock {
  readonly image: string;
  /** The drive through which an empty write reaches the image, as `qemu-io` names it. */
  readonly drive: string | null;
}

export function* queryBlockNodes(): QmpSequence<readonly Fields[]> {
  return listOf(yield* runCommand('query-named-block-nodes', { flat: true }));
}

export function* findRbdLocks(nodes: readonly Fields[]): QmpSequence<readonly RbdLock[]> {
  const images = nodes.filter(({ drv, ro }) => drv === 'rbd' && ro === false);
  if (images.length === 0) return [];
  const drives = listOf(yield* runCommand('query-blockstats'));
  const leadsToImage = (entry: Fields, image: Fields): boolean => {
    const node = nodes.find((each) => each['node-name'] === entry['node-name']);
    if (node === undefined || !forwardsZeroLengthWrites(node)) return false;
    // QEMU's statistics call the node below the "parent".
    return node === image || ('parent' in entry && leadsToImage(fieldsOf(entry['parent']), image));
  };
  return images.map((image) => ({
    image: displayName(textOf(image['file'])),
    drive: qemuIoDriveArgOf(drives.find((drive) => leadsToImage(drive, image)) ?? {}),
  }));
}

/** Starts an empty write on each RBD drive, and returns their locks. This host must own the VM. */
export function* requestRbdLocks(): QmpSequence<readonly RbdLock[]> {
  const isRunning = fieldsOf(yield* runCommand('query-status'))['running'] === true;
  // QEMU aborts on a write to an inactive node. Before version 10, only resuming activates them.
  const [isActive] = isRunning
    ? [true]
    : yield* tryCommands(command('blockdev-set-active', { active: true }));
  if (!isActive) return [];
  const locks = (yield* findRbdLocks(yield* queryBlockNodes())).filter(
    ({ drive }) => drive !== null,
  );
  // A synchronous write would stop the whole VM for as long as the source does not answer.
  const writes = locks.map(({ drive }) =>
    command('human-monitor-command', { 'command-line': `qemu-io ${drive} "aio_write -q 0 0"` }),
  );
  if (writes.length > 0) yield* runCommands(...writes);
  return locks;
}

/** The locks on whose drives no write has completed, neither dwcp's nor the guest's. */
export function* locksNotYetAcquired(locks: readonly RbdLock[]): QmpSequence<readonly RbdLock[]> {
  const unwrittenDrives = listOf(yield* runCommand('query-blockstats'))
    .filter(({ stats }) => fieldsOf(stats)['wr_operations'] === 0)
    .map(qemuIoDriveArgOf);
  return locks.filter(({ drive }) => unwrittenDrives.includes(drive));
}

function forwardsZeroLengthWrites(node: Fields): boolean {
  const isWritable = node['ro'] === false && node['active'] !== false;
  return isWritable && PASS_THROUGH_DRIVERS.has(node['drv']) && node['detect_zeroes'] === 'off';
}

function qemuIoDriveArgOf({ device, qdev }: Fields): string | null {
  if (DRIVE_NAME_PATTERN.test(textOf(device))) return textOf(device);
  return DRIVE_NAME_PATTERN.test(textOf(qdev)) ? `-d ${textOf(qdev)}` : null;
}
