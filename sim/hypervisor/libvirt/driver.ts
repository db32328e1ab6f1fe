/** Builds the shipped libvirt driver for a starting agent. */

import { LibvirtHypervisor } from '../../../src/hypervisors/libvirt/hypervisor.ts';
import { HostLibvirt } from '../../../src/hypervisors/libvirt/local-libvirt.ts';
import type { ActiveDomain, LocalLibvirt } from '../../../src/ports/domains.ts';
import type { Hypervisor } from '../../../src/ports/hypervisor.ts';
import { writableDisksOf } from '../../../src/protocols/libvirt/definition.ts';
import { parseXml } from '../../../src/protocols/libvirt/xml.ts';
import { assert } from '../../../src/util/assert.ts';
import { succeeded } from '../../../src/util/errors.ts';
import { checkResumes } from '../launcher/true-resumes.ts';
import type { LibvirtMachine } from './host.ts';

export interface LibvirtDriver {
  readonly hypervisor: Hypervisor;
  readonly domains: LocalLibvirt;
}

export function startLibvirtDriver(machine: LibvirtMachine): LibvirtDriver {
  const { guests, daemon } = machine;
  daemon.powerOn();
  const host = machine.ports();
  const hypervisor = new LibvirtHypervisor(host);
  const domains = new HostLibvirt({
    clock: host.clock,
    daemon: host.daemon,
    hook: daemon.hook,
    isPresent: () => true,
    isSaved: (_name, done) => guests.answer(done, () => succeeded(false)),
    moveSavedMemoryAside: () => assert(false, 'no modelled domain has saved memory'),
    keepDefinition: host.keepDefinition,
    snapshots: host.snapshots,
    checkSnapshotFiles: (_snapshot, done) => guests.answer(done, () => succeeded(undefined)),
    warn: () => {},
    wasActiveAtDaemonStop: (name) => host.findQemu(name) !== null,
    activeDomains: (done) => guests.answer(done, () => succeeded(activeDomains(machine))),
    declareSharedDisks: (id, sharedDisks) => hypervisor.declareSharedDisks(id, sharedDisks),
    retryOrphanCleanup: () => hypervisor.retryOrphanCleanup(),
    attach: (name, sharedDisks, done) => hypervisor.attach({ name, sharedDisks }, done),
    findQemu: host.findQemu,
    records: host.records,
    savedMemories: host.savedMemories,
    memoryFiles: host.memoryFiles,
    findUnmetNeeds: host.findUnmetNeeds,
    checkXml: host.checkXml,
    checkXmlAndFiles: host.checkXmlAndFiles,
    checkFilesAllowed: (_name, _spec, done) => guests.answer(done, () => succeeded(undefined)),
  });
  return { hypervisor: checkResumes(guests, hypervisor), domains };
}

function activeDomains({ daemon }: LibvirtMachine): readonly ActiveDomain[] {
  return daemon.domains.flatMap(({ id, qemu, liveXml }) =>
    qemu?.isAlive ? { ...id, pid: qemu.pid, disks: writableDisksOf(parseXml(liveXml)) } : [],
  );
}
