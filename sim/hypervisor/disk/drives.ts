/**
 * Describes the drives of a simulated QEMU: queries the QEMU model, and lets the production code
 * select the disks.
 */

import {
  asDefinition,
  differenceBetween,
  type LiveVmDefinition,
} from '../../../src/hypervisors/vmm/definition.ts';
import { pickDiskDescription } from '../../../src/hypervisors/vmm/disk-parameters.ts';
import { findDisks } from '../../../src/hypervisors/vmm/disks/find-disks.ts';
import { parseDrives } from '../../../src/hypervisors/vmm/inventory.ts';
import type { DiskCopyOptions, GuestDescription } from '../../../src/ports/hypervisor.ts';
import type { QemuProcess } from '../../../src/ports/vmm/process.ts';
import type { LaunchDataAndDisks } from '../../../src/ports/vmm/source-disks.ts';
import { DwcpError } from '../../../src/util/errors.ts';
import { call, type Steps } from '../../../src/util/steps.ts';
import type { HostGuests } from '../host-guests.ts';
import { BARE_MACHINE } from '../source/launch.ts';
import { simImageFiles } from './files.ts';
import { SHARED_VOLUME } from './storage.ts';

type Launch = GuestDescription['launch'];

/**
 * Images on the shared volume count as declared shared, except with `disks: 'auto'`, where the
 * destination must prove that it sees the same image.
 */
export function* describeDrives(
  guests: HostGuests,
  process: QemuProcess,
  launch: Launch,
  options: DiskCopyOptions,
): Steps<LaunchDataAndDisks> {
  const vm = yield* readDefinition(process);
  const used = vm.drives.flatMap(({ medium }) => medium?.file ?? []);
  if (used.length === 0) return { launch: { ...launch, vm }, disks: [] };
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
  return { launch: { ...launch, vm, disks }, disks: disks.copied.map(pickDiskDescription) };
}

/** Fails if the drives have changed since `launch` was described, as after a snapshot. */
export function* checkDrivesUnchanged(
  process: QemuProcess,
  launch: Launch | undefined,
): Steps<void> {
  const now = yield* readDefinition(process);
  const difference = differenceBetween(now, asDefinition(launch?.['vm']) ?? now);
  if (difference === null) return;
  throw new DwcpError('ERR_DWCP_GUEST_STATE', `the VM changed during its migration: ${difference}`);
}

function* readDefinition(process: QemuProcess): Steps<LiveVmDefinition> {
  const answer = yield* call((done) => process.execute('query-block', {}, done));
  return { ...BARE_MACHINE, drives: parseDrives(answer, '/') };
}
