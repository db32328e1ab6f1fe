/**
 * Describes the drives of a simulated QEMU: queries the QEMU model, and lets the production code
 * select the disks.
 */

import { differenceBetween } from '../../../src/hypervisors/vmm/definition.ts';
import { findDisks } from '../../../src/hypervisors/vmm/disks/find-disks.ts';
import { parseDrives } from '../../../src/hypervisors/vmm/inventory.ts';
import type { DiskCopyOptions } from '../../../src/ports/hypervisor.ts';
import type { QemuLaunch } from '../../../src/ports/qemu/launch-data.ts';
import type { LiveVmDefinition } from '../../../src/ports/vmm/definition.ts';
import type { QemuProcess } from '../../../src/ports/vmm/process.ts';
import { DwcpError } from '../../../src/util/errors.ts';
import { call, type Steps } from '../../../src/util/steps.ts';
import type { HostGuests } from '../host-guests.ts';
import { BARE_MACHINE } from '../source/launch.ts';
import { simImageFiles } from './files.ts';
import { SHARED_VOLUME } from './storage.ts';

/**
 * Images on the shared volume count as declared shared, except with `disks: 'auto'`, where the
 * destination must prove that it sees the same image.
 */
export function* describeDrives(
  guests: HostGuests,
  process: QemuProcess,
  launch: QemuLaunch,
  options: DiskCopyOptions,
): Steps<QemuLaunch> {
  const vm = yield* readDefinition(process);
  const used = vm.drives.flatMap(({ medium }) => medium?.file ?? []);
  if (used.length === 0) return { ...launch, vm };
  const isDeclared = (file: string): boolean =>
    options.disks !== 'auto' && file.startsWith(SHARED_VOLUME);
  const declared = new Set(used.filter(isDeclared));
  const files = simImageFiles(guests);
  const disks = yield* findDisks(
    { process, files, drives: vm.drives, declaredSharedFiles: declared },
    options,
  );
  const settled = [...declared, ...[...disks.copied, ...disks.shared].map(({ file }) => file)];
  const local = used.find((file) => !settled.includes(file));
  if (local !== undefined) throw new DwcpError('ERR_DWCP_LOCAL_DISK', `${local} is not shared`);
  return { ...launch, vm, disks };
}

/** Fails if the drives have changed since `launch` was described, as after a snapshot. */
export function* checkDrivesUnchanged(process: QemuProcess, launch: QemuLaunch): Steps<void> {
  const now = yield* readDefinition(process);
  const difference = differenceBetween(now, launch.vm);
  if (difference === null) return;
  throw new DwcpError('ERR_DWCP_GUEST_STATE', `the VM changed during its migration: ${difference}`);
}

function* readDefinition(process: QemuProcess): Steps<LiveVmDefinition> {
  const answer = yield* call((done) => process.execute('query-block', {}, done));
  return { ...BARE_MACHINE, drives: parseDrives(answer, '/') };
}
