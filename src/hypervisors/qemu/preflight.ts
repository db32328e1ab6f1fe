/** The checks that a running QEMU must pass before a migration. */

import { filePathOfImageName } from '../../protocols/vmm/disks/image-names.ts';
import { firstBlockJobOf, vmBusyError } from '../../protocols/vmm/source/jobs.ts';
import { DwcpError } from '../../util/errors.ts';
import { storage } from '../storage/storage.ts';
import type { QmpClient } from '../vmm/qmp.ts';

/**
 * Refuses relative disk paths that no longer resolve. QEMU reopens its disks by name at the
 * switchover, and a daemonized QEMU has changed its working directory.
 */
export async function checkRelativeDiskPaths(qmp: QmpClient, pid: number): Promise<void> {
  for (const { inserted } of await qmp.ask<
    readonly { readonly inserted?: { readonly file: string; readonly ro: boolean } }[]
  >('query-block')) {
    const file = filePathOfImageName(inserted?.file ?? '/');
    if (
      inserted?.ro ||
      /^\/|^[^/]*:/.test(file) ||
      (await storage.exists(`/proc/${pid}/cwd/${file}`))
    )
      continue;
    const what = `QEMU opened ${file} by a relative path and then daemonized, so it cannot reopen that disk for the switchover`;
    throw new DwcpError('ERR_DWCP_UNSUPPORTED', what, {
      hint: 'Start the VM with the full path of the disk, or without -daemonize.',
    });
  }
}

/** Refuses a VM with a running block job, which would crash QEMU at the switchover. */
export async function refuseRunningBlockJobs(vm: string, qmp: QmpClient): Promise<void> {
  const job = firstBlockJobOf(await qmp.ask('query-block-jobs'));
  if (job !== null)
    throw vmBusyError(vm, `a ${job.kind} job on disk "${job.device}"`, 'block-job-cancel');
}

/** The machine type by its versioned name, and the RAM size. */
export async function describeMachine(
  qmp: QmpClient,
): Promise<{ readonly memoryBytes: number; readonly machine: Readonly<Record<string, string>> }> {
  const [memory, type, cpus] = await Promise.all([
    qmp.ask<{ readonly 'base-memory': number }>('query-memory-size-summary'),
    qmp.ask<string>('qom-get', { path: '/machine', property: 'type' }),
    qmp.ask<readonly { readonly 'qom-type'?: string }[]>('query-cpus-fast'),
  ]);
  return {
    memoryBytes: memory['base-memory'],
    // QEMU reports `qom-type` only from 10.1 on.
    machine: { machine: type, cpu: cpus[0]?.['qom-type'] ?? '' },
  };
}
