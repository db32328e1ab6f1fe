/** The checks that a running QEMU must pass before a migration. */
import { existsSync, readdirSync, statSync } from 'node:fs';
import { DwcpError } from '../../util/errors.ts';
import { type DriveDefinition, idOf, type MediumDefinition } from './definition.ts';
import type { Qmp } from './qmp.ts';

/**
 * Refuses the migration if the VM has a writable disk that is not declared as shared between hosts.
 */
export function checkDisks(
  drives: readonly DriveDefinition[],
  shared: ReadonlySet<string>,
  pid: number,
): void {
  const open = openFiles(pid);
  for (const { name, medium } of drives) {
    if (medium === null) continue;
    checkFiles(name, medium, open);
    if (medium.isReadOnly || shared.has(medium.file)) continue;
    throw new DwcpError(
      'ERR_DWCP_LOCAL_DISK',
      `cannot migrate the VM: disk "${idOf(name)}" writes to ${medium.file}, which is not declared shared between the hosts and is not set to be copied to the destination`,
      {
        hint: 'Copy it with --disks auto, or put it on storage that both hosts can access and declare it shared with --shared-disk.',
      },
    );
  }
}

/** Refuses an open file that was renamed or removed: the destination would find a different file, or none. */
function checkFiles(
  drive: string,
  { file, backingFiles }: MediumDefinition,
  open: ReadonlySet<string> | null,
): void {
  for (const path of [file, ...backingFiles]) {
    if (!path.startsWith('/') || open === null || open.has(identityOf(path) ?? '')) continue;
    const what = `cannot migrate the VM: the file that QEMU has open for disk "${idOf(drive)}" is not ${path} any more: that file was renamed, replaced or removed while the VM ran`;
    throw new DwcpError('ERR_DWCP_LOCAL_DISK', what, {
      hint: 'Restore the file under that name, eject the disc, or restart the VM.',
    });
  }
}

/**
 * The device and inode numbers of a process's open files. Null if the process cannot be inspected.
 */
function openFiles(pid: number): ReadonlySet<string> | null {
  const folder = `/proc/${pid}/fd`;
  try {
    return new Set(readdirSync(folder).flatMap((fd) => identityOf(`${folder}/${fd}`) ?? []));
  } catch {
    return null;
  }
}

/**
 * An identifier that is the same for every path to a file, and for every device node of a device.
 */
function identityOf(path: string): string | null {
  try {
    const stat = statSync(path);
    return stat.isBlockDevice() ? `device ${stat.rdev}` : `${stat.dev} ${stat.ino}`;
  } catch {
    return null;
  }
}

/**
 * Refuses relative disk paths that no longer resolve. QEMU reopens its disks by name at the
 * switchover, and a daemonized QEMU has changed its working directory.
 */
export async function checkNames(qmp: Qmp, pid: number): Promise<void> {
  for (const { inserted } of await qmp.ask<
    readonly { readonly inserted?: { readonly file: string; readonly ro: boolean } }[]
  >('query-block')) {
    if (inserted === undefined || inserted.ro || /^\/|^[^/]*:/.test(inserted.file)) continue;
    if (existsSync(`/proc/${pid}/cwd/${inserted.file}`)) continue;
    const what = `QEMU opened ${inserted.file} by a relative path and then daemonized, so it cannot reopen that disk for the switchover`;
    throw new DwcpError('ERR_DWCP_UNSUPPORTED', what, {
      hint: 'Start the VM with the full path of the disk, or without -daemonize.',
    });
  }
}

/** Refuses a VM with a running block job, which would crash QEMU at the switchover. */
export async function checkJobs(qmp: Qmp): Promise<void> {
  const [job] =
    await qmp.ask<readonly { readonly device: string; readonly type: string }[]>(
      'query-block-jobs',
    );
  if (job === undefined) return;
  const what = `cannot migrate while a ${job.type} job runs on disk "${job.device}" (a QEMU block job)`;
  throw new DwcpError('ERR_DWCP_GUEST_STATE', what, {
    hint: 'Wait until it has ended, or end it with block-job-cancel.',
  });
}

/** The machine type by its versioned name, and the RAM size. */
export async function describeMachine(
  qmp: Qmp,
): Promise<{ readonly memoryBytes: number; readonly machine: Readonly<Record<string, string>> }> {
  const memory = await qmp.ask<{ readonly 'base-memory': number }>('query-memory-size-summary');
  const type = await qmp.ask<string>('qom-get', { path: '/machine', property: 'type' });
  const cpus = await qmp.ask<readonly { readonly 'qom-type'?: string }[]>('query-cpus-fast');
  return {
    memoryBytes: memory['base-memory'],
    // QEMU reports `qom-type` only from 10.1 on. Older dwcp releases compare this string exactly,
    // so keep the `undefined`.
    machine: { machine: type, cpu: `${cpus[0]?.['qom-type']} x ${cpus.length}` },
  };
}
