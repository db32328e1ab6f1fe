/** Asks Ceph which image a name leads to on this host, by running `native/rbd/main.cc`. */
import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import type { QemuBinary } from '../../../ports/vmm/host.ts';
import type { FoundVolume } from '../../../ports/volumes.ts';
import { isInsideDirectories } from '../../../protocols/vmm/allow-list.ts';
import type { CephImage } from '../../../protocols/vmm/disks/ceph-names.ts';
import { nativeProgramPath } from '../../../util/checkout.ts';
import { KeyedSerialQueue } from './keyed-serial-queue.ts';

const RBD_ID_PROGRAM = nativeProgramPath('dwcp-rbd-id');
const RBD_ID_TIMEOUT_MS = 5_000;
/** The snapshot id with which the kernel's client names the image itself. */
const NO_SNAPSHOT_ID = 2n ** 64n - 2n;

const cephClusterQueues = new KeyedSerialQueue();

export interface CephAccess {
  readonly qemu?: QemuBinary | undefined;
  /** Configuration files outside /etc/ceph that no other host can write. */
  readonly trustedFiles?: readonly string[] | undefined;
}

/** The image has no identity if the agent cannot ask, as on a host without the user's keyring. */
export async function findCephImage(
  image: CephImage,
  access: CephAccess,
): Promise<FoundVolume | null> {
  const output = mayReadCephConfig(image.conf, access)
    ? await runRbdIdProgram(image, access).catch(() => '')
    : '';
  if (output === 'missing') return null;
  const uniqueNames = /^[\da-f-]{36}:\d+:\w+$/.test(output)
    ? [`rbd:${output}:${NO_SNAPSHOT_ID}`]
    : [];
  const identity = { isDevice: true, issued: uniqueNames, inode: null, probe: null };
  return { identity, localId: JSON.stringify(image), probes: null, label: '' };
}

/** Another host names the file. Without `qemu.allow.paths`, it can make QEMU read any file anyway. */
function mayReadCephConfig(conf: string, { qemu, trustedFiles = [] }: CephAccess): boolean {
  return (
    conf === '' || !qemu?.allow?.paths || isInsideDirectories(conf, ['/etc/ceph', ...trustedFiles])
  );
}

async function runRbdIdProgram(
  { user, conf, monitors, pool, namespace, image }: CephImage,
  { qemu }: CephAccess,
): Promise<string> {
  const args = [user, conf, monitors, pool, namespace, image];
  // The time in the queue counts, so that a cluster that hangs delays each caller only once.
  const signal = AbortSignal.timeout(RBD_ID_TIMEOUT_MS);
  return await cephClusterQueues.run(`${conf} ${monitors}`, async () => {
    signal.throwIfAborted();
    const env = { ...process.env, ...qemu?.env };
    return (await promisify(execFile)(RBD_ID_PROGRAM, args, { env, signal })).stdout;
  });
}
