/** The reasons why a running QEMU cannot be the source of a migration, whatever the destination. */
import { statSync } from 'node:fs';
import { resolve } from 'node:path';
import type { GuestReference, PreflightOptions } from '../../../ports/hypervisor.ts';
import type { QemuLaunch } from '../../../ports/qemu/launch-data.ts';
import { throwIfAlreadyMigrating } from '../../../protocols/vmm/source/prepare.ts';
import { type MigrationInfo, parseMigrationInfo } from '../../../protocols/vmm/status.ts';
import { DwcpError } from '../../../util/errors.ts';
import { workingDirectoryOf } from '../../process/find.ts';
import { checkRamIsReadable } from '../../vmm/digests/ram-digests.ts';
import { readDrives } from '../../vmm/inventory.ts';
import type { QmpClient } from '../../vmm/qmp.ts';
import { refuseIfStreamCrashesQemu } from '../../vmm/stream/emulation-faults.ts';
import { isChrooted } from '../confinement/confinement.ts';
import { checkTapsUnchanged } from '../network/changes.ts';
import { checkRelativeDiskPaths, refuseRunningBlockJobs } from '../preflight.ts';
import { checkDisks } from './disks.ts';
import { refuseHiddenOpenFiles } from './open-files.ts';

export interface SourceVmToCheck {
  /** A snapshot, which repeats its answers. */
  readonly qmp: QmpClient;
  readonly reference: GuestReference;
  readonly runDirectory: string;
  readonly memoryBytes: number;
  /** The absolute paths of the disks that are declared as shared. */
  readonly sharedDisks: readonly string[];
  /**
   * True if dwcp is to copy the VM's shared RAM itself, instead of using QEMU's migration stream.
   */
  readonly isDirect: boolean;
}

/**
 * Throws if the VM cannot migrate from this host. Both a real migration and a dry run (`--check`)
 * call it, so every problem that the source can foresee should be checked here.
 */
export async function checkSource(
  vm: SourceVmToCheck,
  options: PreflightOptions<QemuLaunch>,
): Promise<void> {
  const { verify, launch } = options;
  const { qmp, runDirectory } = vm;
  const { name, pid } = vm.reference;
  const [migration, drives] = await Promise.all([
    qmp.ask('query-migrate'),
    readDrives(qmp, workingDirectoryOf(pid)),
    // The snapshot keeps the answer for `refuseRunningBlockJobs`.
    qmp.ask('query-block-jobs'),
  ]);
  checkMigratable(name, parseMigrationInfo(migration));
  refuseContainerizedQemu(name, pid, runDirectory);
  await refuseIfStreamCrashesQemu(qmp, vm);
  if (verify !== 'off' && !vm.isDirect && launch.memoryBlocks.length === 0)
    await checkRamIsReadable(pid, vm.memoryBytes);
  const { copied, shared } = launch.disks;
  const copiedAndSharedFiles = [...copied, ...shared].map(({ file }) => file);
  // Only the open files show a snapshot that is taken just before the freeze.
  if (copiedAndSharedFiles.length > 0) await refuseHiddenOpenFiles(name, pid);
  await checkDisks(
    drives,
    new Set([...vm.sharedDisks, ...copiedAndSharedFiles]),
    pid,
    launch.lostFiles,
  );
  await checkRelativeDiskPaths(qmp, pid);
  await refuseRunningBlockJobs(name, qmp);
  if (options.isRepeat) await checkTapsUnchanged(name, launch, pid);
}

function checkMigratable(vm: string, info: MigrationInfo): void {
  const { blocker } = info;
  if (blocker !== null) {
    throw new DwcpError('ERR_DWCP_UNSUPPORTED', `QEMU cannot migrate "${vm}": ${blocker}`, {
      hint: 'Unplug the device that QEMU names, or restart the VM without that device or feature. The VM stays where it is.',
    });
  }
  throwIfAlreadyMigrating(vm, info);
}

/** Refuses a QEMU that another program has isolated, because it would arrive without that isolation. */
function refuseContainerizedQemu(vm: string, pid: number, runDirectory: string): void {
  if (isChrooted(pid) || !isMissing(`/proc/${pid}/root${resolve(runDirectory)}`)) return;
  const what = `QEMU of "${vm}" runs in a chroot or a container that dwcp cannot recreate, and does not see ${runDirectory}`;
  throw new DwcpError('ERR_DWCP_UNSUPPORTED', what, {
    hint: "To migrate it without that isolation, mount the agent's data directory there under the same path. QEMU's own -run-with chroot= is kept.",
  });
}

function isMissing(path: string): boolean {
  try {
    return statSync(path, { throwIfNoEntry: false }) === undefined;
  } catch {
    return false; // This agent may not look into the process.
  }
}
