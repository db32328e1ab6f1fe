/**
 * The production implementation of `VmPorts`: real processes, image records and the operator's
 * fencing command.
 */

import type { StartNodeOptions } from '../../api.ts';
import { domainFiles } from '../../hypervisors/libvirt/real/domain-files.ts';
import { memoryGuest } from '../../hypervisors/memory-guest.ts';
import { requireMounts } from '../../hypervisors/mounts.ts';
import { watchProgress } from '../../hypervisors/process-progress.ts';
import { readTemplates, refuseOtherTemplates } from '../../hypervisors/qemu/disks/templates.ts';
import { checkBoot } from '../../hypervisors/qemu/startup/boot-check.ts';
import { DEFAULT_QEMU, qemuGuest } from '../../hypervisors/qemu-guest.ts';
import { UsedMounts } from '../../hypervisors/used-mounts.ts';
import { findNewerOverlay } from '../../hypervisors/vmm/disks/images/overlays.ts';
import { ImageRecords } from '../../hypervisors/vmm/disks/images/records.ts';
import { realVolumeHost } from '../../hypervisors/vmm/volumes/host.ts';
import type { GuestHandle } from '../../ports/hypervisor.ts';
import type { NetworkSettings, QemuBinary } from '../../ports/vmm/host.ts';
import type { VmPorts, VmSpec } from '../../ports/vms.ts';
import { kernelBootId } from '../../system/boot-id.ts';
import { monitorDevice, powerOff, runFencingCommand } from '../../system/fencing-command.ts';
import { assert } from '../../util/assert.ts';
import { outcomeOf } from '../../util/errors.ts';
import { complete, toDwcpError } from '../../util/promised.ts';

export function realVmPorts(options: StartNodeOptions): VmPorts {
  const { dataDir, qemu, directUnderKvm, fencing, network = {} } = options;
  const handle = (vm: string, spec: VmSpec): GuestHandle =>
    guestOf(vm, spec, qemu ?? DEFAULT_QEMU, network);
  const devices = new Map(Object.entries(fencing?.hosts ?? {}));
  ImageRecords.buildIndex(dataDir);
  return {
    bootId: kernelBootId() || 'unknown',
    volumes: {
      ...realVolumeHost({ qemu, trustedFiles: options.libvirt?.allow?.trustedFiles }),
      domainFiles: () => domainFiles(options.libvirt?.socket),
    },
    check: (vm, spec) => {
      const checked = outcomeOf(() => handle(vm, spec).check?.());
      return checked.ok ? null : checked.error;
    },
    checkMounts: (vm, spec, templates, done) =>
      complete(() => requireMounts(vm, [spec, templates], new UsedMounts(dataDir)), done),
    findNewerOverlay: (disk, declared, done) =>
      complete(() => findNewerOverlay(disk, declared), done),
    admit: (vm, spec, templates, done) =>
      complete(async () => {
        if (spec.kind !== 'qemu') return;
        await checkBoot({ dataDir, qemu: qemu ?? DEFAULT_QEMU, network }, vm, spec.args);
        await refuseOtherTemplates(vm, spec.args, templates);
      }, done),
    open: (vm, spec, done, templates = [], onProgress) =>
      complete(async () => {
        if (spec.kind === 'qemu') await refuseOtherTemplates(vm, spec.args, templates);
        return handle(vm, spec).open({ dataDir, qemu, directUnderKvm, onProgress });
      }, done),
    watchExit: (pid, onProgress) => watchProgress({ pid: () => pid, onProgress }),
    readTemplates: (spec, done) =>
      complete(
        async () => (spec.kind === 'qemu' ? readTemplates(spec.args, spec.sharedDisks) : []),
        done,
      ),
    lastImageEpoch: (vm) => {
      try {
        return Math.max(0, ...new ImageRecords(dataDir).of(vm).map(({ epoch }) => epoch));
      } catch (error) {
        throw toDwcpError(error);
      }
    },
    fence: (host, done) => {
      const device = devices.get(host);
      return device
        ? powerOff(device, done)
        : runFencingCommand(fencing?.command ?? [], host, done);
    },
    monitorFence: (host, done) => {
      const device = devices.get(host);
      assert(device !== undefined, 'only a fence agent is tested');
      return monitorDevice(device, done);
    },
  };
}

/**
 * Creates the handle that starts a defined VM. Its QEMU is sandboxed, because the definition and
 * its QEMU arguments may come from another host.
 */
function guestOf(
  vm: string,
  spec: VmSpec,
  qemu: QemuBinary,
  network: Partial<NetworkSettings>,
): GuestHandle {
  if (spec.kind === 'memory') return memoryGuest({ ...spec, name: vm });
  const { args, sharedDisks, mayCreateTpm = false } = spec;
  return qemuGuest({ name: vm, qemu, args, network, sharedDisks, mayCreateTpm, isForeign: true });
}
