/**
 * Starts managing a running QEMU. Also finds or kills the QEMU processes whose QMP socket is in a
 * given VM's run directory.
 */

import { join } from 'node:path';
import type { GuestReference } from '../../../ports/hypervisor.ts';
import type { Monitor } from '../../../ports/qemu/process-setup.ts';
import type { QemuBinary } from '../../../ports/vmm/host.ts';
import type { OnProgress } from '../../../ports/vmm/progress.ts';
import { toPromise } from '../../../util/promised.ts';
import { expandShortSymlink } from '../../host/short-path.ts';
import { identifyProcess, kill, type ProcessIdentity } from '../../process/control.ts';
import { pidsWithArgument } from '../../process/find.ts';
import { earlyExitError, openQmp, qmpArgument } from '../../vmm/launch.ts';
import { memoizingQmpClient } from '../../vmm/memoizing-qmp.ts';
import type { QmpClient } from '../../vmm/qmp.ts';
import { describeMachine } from '../preflight.ts';
import { RealQemuGuest } from '../real/guest.ts';
import { RunDirectoryRecords } from '../run-directory.ts';
import { killAgentStartedSwtpm, recordSwtpm } from '../tpm/record.ts';

export interface ManageQemuOptions {
  readonly qemu: QemuBinary;
  readonly name: string;
  readonly runDirectory: string;
  readonly qmpPath: string;
  readonly process: ProcessIdentity;
  readonly args: readonly string[];
  readonly sharedDisks: readonly string[];
  readonly monitors: readonly Monitor[];
  readonly pidFile?: string | undefined;
  readonly directUnderKvm: boolean;
}

export interface ManagedQemu {
  readonly guest: RealQemuGuest;
  /** Repeats QEMU's first answers, for a caller that inspects it further before anything changes. */
  readonly snapshot: QmpClient;
}

/** Connects to QEMU and writes the VM's record, because a restarted agent cannot query a frozen QEMU. */
export async function manageQemu(options: ManageQemuOptions): Promise<ManagedQemu> {
  const { name, runDirectory, qmpPath, process, args, sharedDisks, monitors } = options;
  const listener = { onEvent: () => {}, onClose: () => {} };
  const qmp = await openQmp({ path: qmpPath, ...listener }).catch(async (error: unknown) => {
    throw (await earlyExitError(process, runDirectory)) ?? error;
  });
  const snapshot = memoizingQmpClient(qmp);
  const { memoryBytes, machine } = await describeMachine(snapshot).catch((error: unknown) => {
    qmp.close();
    throw error;
  });
  const record = {
    qmpPath,
    memoryBytes,
    machine,
    args,
    sharedDisks,
    monitors,
    restoresSettings: true,
    pidFile: options.pidFile,
  };
  await recordSwtpm(runDirectory, process.pid, args);
  const run = new RunDirectoryRecords(runDirectory);
  run.writeGuestRecord(record);
  run.recordPauseCause('own');
  const reference: GuestReference = { kind: 'qemu', name, ...process, socketPath: qmpPath };
  const { directUnderKvm, qemu } = options;
  const guest = new RealQemuGuest({ reference, record, runDirectory, qmp, directUnderKvm, qemu });
  // Read the VM's required CPU features now, because a placement plan may need them before the VM's
  // state is first polled.
  await guest.cpu(snapshot).catch(() => null);
  await toPromise<void>((done) => guest.refreshNeeds(done));
  return { guest, snapshot };
}

/** The QMP socket of the QEMU that was started for this run directory, if that QEMU is alive. */
export function liveSocketOf(runDirectory: string): string | null {
  const name = pathAliasesOf(runDirectory).find(
    (each) => pidsWithArgument(qmpArgument(each)).length > 0,
  );
  return name === undefined ? null : join(name, 'qmp');
}

function qemuPidsOf(runDirectory: string): readonly number[] {
  return pathAliasesOf(runDirectory).flatMap((name) => pidsWithArgument(qmpArgument(name)));
}

/** A QEMU that has outlived upgrades may name a long path itself, instead of its short symlink. */
function pathAliasesOf(runDirectory: string): readonly string[] {
  return [...new Set([runDirectory, expandShortSymlink(runDirectory)])];
}

/** Kills every process started for this run directory, and returns their number. */
export async function killRunProcesses(
  runDirectory: string,
  onProgress?: OnProgress,
): Promise<number> {
  const processIdentities = qemuPidsOf(runDirectory).flatMap((pid) => identifyProcess(pid) ?? []);
  await Promise.all(
    processIdentities.map((each) => toPromise<void>((done) => kill(each, done, onProgress))),
  );
  await killAgentStartedSwtpm(runDirectory);
  return processIdentities.length;
}
