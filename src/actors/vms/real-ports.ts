/**
 * The production implementation of `VmHostServices`: real processes, image records and the
 * operator's fencing command.
 */

import { resolve } from 'node:path';
import type { StartNodeOptions } from '../../api.ts';
import { requireMounts } from '../../hypervisors/host/mounts.ts';
import { UsedMounts } from '../../hypervisors/host/used-mounts.ts';
import { listDomainFiles } from '../../hypervisors/libvirt/real/domain-files.ts';
import { realFileContents } from '../../hypervisors/libvirt/real/file-contents.ts';
import { findMissingState } from '../../hypervisors/libvirt/real/firmware-state.ts';
import { memoryGuest } from '../../hypervisors/memory/handle.ts';
import { isAlive } from '../../hypervisors/process/control.ts';
import { findHungStorage } from '../../hypervisors/process/hung-storage.ts';
import { watchProgress } from '../../hypervisors/process/progress.ts';
import {
  readTemplateFingerprints,
  refuseChangedTemplates,
} from '../../hypervisors/qemu/disks/templates.ts';
import { qemuGuest } from '../../hypervisors/qemu/driver/handle.ts';
import { DEFAULT_QEMU } from '../../hypervisors/qemu/driver/qemu-guest.ts';
import { checkBoot } from '../../hypervisors/qemu/startup/boot-check.ts';
import { checkTpmBoot } from '../../hypervisors/qemu/tpm/boot.ts';
import { realLeftoverStore } from '../../hypervisors/stopped/real/leftovers.ts';
import { imageDirectoriesOf } from '../../hypervisors/storage/image-directories.ts';
import { findNewerOverlay } from '../../hypervisors/vmm/disks/images/overlays.ts';
import { ImageRecords } from '../../hypervisors/vmm/disks/images/records.ts';
import { realVolumeHost } from '../../hypervisors/vmm/volumes/host.ts';
import { realProcessInspector } from '../../hypervisors/vmm/volumes/processes.ts';
import { DEFAULT_GUARD_SOCKET } from '../../ports/guard.ts';
import type { GuestHandle } from '../../ports/hypervisor.ts';
import type { NetworkSettings, QemuBinary } from '../../ports/vmm/host.ts';
import type { VmHostServices, VmSpec } from '../../ports/vms.ts';
import type { DomainFile } from '../../ports/volumes.ts';
import { kernelBootId } from '../../system/boot-id.ts';
import { checkFenceDevice, powerOff, runFencingCommand } from '../../system/fencing-command.ts';
import { socketGuard } from '../../system/guard.ts';
import { assert } from '../../util/assert.ts';
import { outcomeOf } from '../../util/errors.ts';
import { completeFromPromise, toDwcpError } from '../../util/promised.ts';

export function realVmPorts(options: StartNodeOptions): VmHostServices {
  const { dataDir, qemu, directUnderKvm, fencing, network = {} } = options;
  const handleFor = (vm: string, spec: VmSpec): GuestHandle =>
    guestHandleOf(vm, spec, qemu ?? DEFAULT_QEMU, network);
  const fenceDevices = new Map(Object.entries(fencing?.hosts ?? {}));
  const domainFiles = (): Promise<readonly DomainFile[]> =>
    listDomainFiles(options.libvirt?.socket);
  ImageRecords.buildIndex(dataDir);
  return {
    bootId: kernelBootId() || 'unknown',
    volumes: {
      ...realVolumeHost({ qemu, trustedFiles: options.libvirt?.allow?.trustedFiles }),
      domainFiles: (done) => completeFromPromise(domainFiles, done),
      leftovers: realLeftoverStore(dataDir, domainFiles),
      contents: realFileContents(options.libvirt?.socket),
    },
    processes: realProcessInspector(),
    guard: socketGuard(options.guardSocket ?? DEFAULT_GUARD_SOCKET, resolve(dataDir)),
    check: (vm, spec) => {
      const checked = outcomeOf(() => handleFor(vm, spec).check?.());
      return checked.ok ? null : checked.error;
    },
    checkMounts: (vm, spec, templates, done) =>
      completeFromPromise(
        () => requireMounts(vm, [spec, templates], new UsedMounts(dataDir)),
        done,
      ),
    checkTpm: (vm, spec, done) =>
      completeFromPromise(async () => {
        if (spec.kind === 'qemu') await checkTpmBoot(vm, spec.args, spec.mayCreateTpm ?? false);
      }, done),
    findNewerOverlay: (disk, declared, done) =>
      completeFromPromise(
        () => findNewerOverlay(disk, { declared, imageDirectories: imageDirectoriesOf(options) }),
        done,
      ),
    findMissingState: (paths, done) => completeFromPromise(() => findMissingState(paths), done),
    checkHostNeeds: (vm, spec, templates, done) =>
      completeFromPromise(async () => {
        if (spec.kind !== 'qemu') return;
        await checkBoot({ dataDir, qemu: qemu ?? DEFAULT_QEMU, network }, vm, spec.args);
        await refuseChangedTemplates(vm, spec.args, templates);
      }, done),
    open: (vm, spec, done, templates = [], onProgress) =>
      completeFromPromise(async () => {
        if (spec.kind === 'qemu') await refuseChangedTemplates(vm, spec.args, templates);
        return handleFor(vm, spec).open({ dataDir, qemu, directUnderKvm, onProgress });
      }, done),
    isProcessAlive: isAlive,
    findHungStorage: (pid, done) => completeFromPromise(() => findHungStorage(pid), done),
    watchExitProgress: (pid, onProgress) => watchProgress({ pid: () => pid, onProgress }),
    fingerprintBackingFiles: (spec, done) =>
      completeFromPromise(
        async () =>
          spec.kind === 'qemu' ? readTemplateFingerprints(spec.args, spec.sharedDisks) : [],
        done,
      ),
    lastImageEpoch: (vm) => {
      try {
        return Math.max(0, ...new ImageRecords(dataDir).of(vm).map(({ epoch }) => epoch));
      } catch (error) {
        throw toDwcpError(error);
      }
    },
    imageRecordsOf: (vm) => new ImageRecords(dataDir).of(vm),
    forgetImageRecord: (record) => new ImageRecords(dataDir).forget(record),
    fence: (host, done) => {
      const device = fenceDevices.get(host);
      return device
        ? powerOff(device, done)
        : runFencingCommand(fencing?.command ?? [], host, done);
    },
    checkFenceDevice: (host, done) => {
      const device = fenceDevices.get(host);
      assert(device !== undefined, 'only a fence agent is tested');
      return checkFenceDevice(device, done);
    },
  };
}

/**
 * Creates the handle that starts a defined VM. Its QEMU is sandboxed, because the definition and
 * its QEMU arguments may come from another host.
 */
function guestHandleOf(
  vm: string,
  spec: VmSpec,
  qemu: QemuBinary,
  network: Partial<NetworkSettings>,
): GuestHandle {
  if (spec.kind === 'memory') {
    const { memoryBytes, dirtyBytesPerSec } = spec;
    return memoryGuest({ name: vm, memoryBytes, dirtyBytesPerSec });
  }
  const { args, sharedDisks, mayCreateTpm = false } = spec;
  return qemuGuest({ name: vm, qemu, args, network, sharedDisks, mayCreateTpm, isForeign: true });
}
