/** The reasons why a running QEMU cannot be the source of a migration, whatever the destination. */
import { statSync } from 'node:fs';
import { resolve } from 'node:path';
import type { GuestDescription, PreflightOptions } from '../../../ports/hypervisor.ts';
import { DwcpError } from '../../../util/errors.ts';
import { openRamDigests } from '../digests/ram-digests.ts';
import { startDiskServer, stopDiskServer } from '../disks/disk-server.ts';
import { readDiskTerms } from '../disks/disk-terms.ts';
import { folderOf, textOf } from '../find-process.ts';
import type { QemuGuest } from '../guest.ts';
import { readDrives } from '../inventory.ts';
import { isOver, type MigrationInfo, queryMigration } from '../migrate.ts';
import { checkDisks, checkJobs, checkNames } from '../preflight.ts';

const BLOCKER_LENGTH_MAX = 1_000;

/** Runs for a migration and for `--check` alike. Every refusal that the source can foresee belongs here. */
export async function checkSource(guest: QemuGuest, options: PreflightOptions): Promise<void> {
  const { verify, disks = [], launchJson = '{}', allowPostcopy = false } = options;
  const { runDirectory } = guest;
  const { name, pid } = guest.reference;
  const launch = JSON.parse(launchJson) as GuestDescription['launch'];
  const qmp = await guest.qmp();
  checkMigratable(name, await queryMigration(qmp));
  checkReachesAgent(name, pid, runDirectory);
  const isDirect = !allowPostcopy && (launch['memory'] ?? guest.memory?.road) === 'direct';
  if (verify !== 'off' && !isDirect) openRamDigests(pid, guest.description.memoryBytes).close();
  const drives = await readDrives(qmp, folderOf(pid));
  const { copied, shared } = readDiskTerms({ disks, launch });
  const settled = [...copied, ...shared].map(({ file }) => file);
  checkDisks(drives, new Set([...guest.sharedDisks(), ...settled]), pid);
  await checkNames(qmp, pid);
  await checkJobs(qmp);
  if (copied.length === 0) return;
  // QEMU has one NBD server, and only a trial tells whether another program has started it.
  await guest.restorer.whileIdle(async () => {
    await startDiskServer(qmp, runDirectory);
    await stopDiskServer(qmp, runDirectory);
  });
}

/** QEMU's own reasons against any migration, in one line. Null when it has none. */
export function blockerIn(info: MigrationInfo): string | null {
  const reasons = info['blocked-reasons'] ?? [];
  return reasons.length === 0 ? null : reasons.join('; ').slice(0, BLOCKER_LENGTH_MAX);
}

function checkMigratable(vm: string, info: MigrationInfo): void {
  const blocker = blockerIn(info);
  if (blocker !== null) {
    throw new DwcpError('ERR_DWCP_UNSUPPORTED', `QEMU cannot migrate "${vm}": ${blocker}`, {
      hint: 'Unplug the device that QEMU names, or restart the VM without that device or feature. The VM stays where it is.',
    });
  }
  if (isOver(info)) return;
  const what = `"${vm}" is already in a migration of its own (${info.status})`;
  throw new DwcpError('ERR_DWCP_GUEST_STATE', what, {
    hint: 'Cancel it with QMP migrate_cancel first.',
  });
}

/** QEMU sends its stream to a socket in the run directory, which only the agent's user may enter. */
function checkReachesAgent(vm: string, pid: number, runDirectory: string): void {
  const own = statSync(runDirectory);
  // The last of the four ids is the one that file access is checked with.
  const uid = /^Uid:.*\s(\d+)$/m.exec(textOf(`/proc/${pid}/status`))?.[1];
  if (uid !== undefined && uid !== '0' && Number(uid) !== own.uid) {
    const what = `QEMU of "${vm}" runs as user ${uid}, who may not use the sockets of an agent that runs as user ${own.uid}`;
    throw new DwcpError('ERR_DWCP_UNSUPPORTED', what, {
      hint: "Restart the VM as the agent's user, without -run-with user= or -runas.",
    });
  }
  if (!isMissing(`/proc/${pid}/root${resolve(runDirectory)}`)) return;
  const what = `QEMU of "${vm}" runs in a chroot or a container, and does not see ${runDirectory}`;
  throw new DwcpError('ERR_DWCP_UNSUPPORTED', what, {
    hint: "Mount the agent's data directory there under the same path.",
  });
}

function isMissing(path: string): boolean {
  try {
    return statSync(path, { throwIfNoEntry: false }) === undefined;
  } catch {
    return false; // This agent may not look into the process.
  }
}
