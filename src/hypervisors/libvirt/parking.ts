/**
 * Parks a domain. libvirtd pauses and resumes it, because that also releases and takes back the
 * leases of its lock manager.
 */
import type { DomainState, ForeignJob, LibvirtConnection } from '../../ports/libvirt/daemon.ts';
import type { Completion } from '../../util/errors.ts';
import { call, type Steps, trySteps } from '../../util/steps.ts';
import { Parking } from '../process/parking.ts';
import { type ParkableQemu, qemuParkingSteps } from '../vmm/handover/parking.ts';
import type { Domain } from './domain.ts';
import { endJob } from './job.ts';

/** `isBusy` tells whether the driver is still resuming the domain, or opening a migration. */
export function domainParking(domain: Domain, isBusy: () => boolean): Parking {
  const { host, id, process } = domain;
  const ask = <T>(request: (libvirt: LibvirtConnection, done: Completion<T>) => void): Steps<T> =>
    call((done) => domain.askPastLatch(request, done));
  const qemu: ParkableQemu = {
    storage: process.storage,
    execute: (command, args, done) =>
      domain.askPastLatch((libvirt, next) => libvirt.qmp(id, command, args, next), done),
    isFreezingForSwitchover: () => domain.isFreezingOrFrozen,
    isFrozen: () => process.isFrozen(),
    freeze: (done) => process.freeze(done),
    thaw: () => process.thaw(),
    liftThrottle: () => process.liftThrottle(),
    // Another host may write to any of its files by the time that this QEMU ends.
    onParkedChanged: (isParked) =>
      host.hook.preserveParkedImageOwners(id.uuid, isParked ? ['/', ...process.openFiles()] : []),
    *settle() {
      // libvirtd runs calls in any order, and would hang if a job ended while QEMU is frozen.
      if (isBusy() || domain.hasPendingCalls) return null;
      if (domain.record.outgoing !== undefined) {
        yield* trySteps(ask<void>((libvirt, next) => libvirt.abortJob(id, next)));
        yield* endJob(host, id.name, domain.job);
        if (yield* ask<boolean>((libvirt, next) => libvirt.hasJob(id, next))) return null;
      }
      // A backup, a dump or a save can be repeated, but the VM's memory cannot be had again.
      if (yield* ask<ForeignJob | null>((libvirt, next) => libvirt.foreignJob(id, next))) {
        yield* trySteps(ask<void>((libvirt, next) => libvirt.abortJob(id, next)));
        return null;
      }
      const { state } = yield* ask<DomainState>((libvirt, next) => libvirt.state(id, next));
      return state === 'running';
    },
    pause: () => ask<void>((libvirt, next) => libvirt.suspend(id, next)),
    resume: () => ask<void>((libvirt, next) => libvirt.resume(id, next)),
    isTemporary: ({ code }) =>
      code === 'ERR_DWCP_CLOSED' && !domain.isDetached && process.isAlive(),
  };
  return new Parking(id.name, qemuParkingSteps(id.name, qemu, host.clock), (run) =>
    host.later(run),
  );
}
