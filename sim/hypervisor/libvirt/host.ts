/** The libvirt driver's ports on a simulated host, and the state behind them that outlives an agent. */

import { openDomainRecords } from '../../../src/hypervisors/libvirt/domain-records.ts';
import { SavedMemoryRecords } from '../../../src/hypervisors/libvirt/saved-memories.ts';
import { passThroughCarrier } from '../../../src/hypervisors/vmm/carrier.ts';
import type { Snapshot } from '../../../src/ports/libvirt/daemon.ts';
import type { DomainDiskHost } from '../../../src/ports/libvirt/disks.ts';
import type {
  DomainStreams,
  HostProcess,
  LibvirtDriverHost,
  SnapshotStore,
} from '../../../src/ports/libvirt/host.ts';
import { assert } from '../../../src/util/assert.ts';
import { failed, succeeded } from '../../../src/util/errors.ts';
import { simProcessStorage } from '../disk/handover.ts';
import { simDiskHost, simProcessDisks } from '../disk/host.ts';
import { storageOf } from '../disk/storage.ts';
import { type HostGuests, requireAlive } from '../host-guests.ts';
import { SimFeeder } from '../launcher/feeder.ts';
import { findUnmetNeeds } from '../needs.ts';
import { SimQemuProcess } from '../qemu/process.ts';
import { SimQemu } from '../qemu/qemu.ts';
import { dataDirOf } from '../record-files.ts';
import { pageCarrier, simRamDigests, simSourceMemory } from '../source/memory.ts';
import { connectionEndedError, SimConnection } from './connection.ts';
import { Keepers } from './keepers.ts';
import { SimLibvirtd } from './libvirtd.ts';
import { simDomainRam } from './ram.ts';

const TURN_US = [1, 50] as const;

export class LibvirtMachine {
  readonly guests: HostGuests;
  readonly daemon: SimLibvirtd;
  readonly keepers: Keepers;
  readonly keptDefinitions: Set<string> = new Set();
  /** Every QEMU that libvirt has started here, by pid. */
  readonly #qemus = new Map<number, SimQemu>();
  readonly #storedSnapshots = new Map<string, readonly Snapshot[]>();
  #sockets = 0;

  constructor(guests: HostGuests) {
    this.guests = guests;
    this.daemon = new SimLibvirtd(guests);
    this.keepers = new Keepers(this.daemon);
  }

  /** The caller kills the QEMUs. */
  losePower(): void {
    this.daemon.powerOff();
    this.keepers.killAll();
  }

  /** The QEMU with this pid, alive or not. */
  qemu(pid: number): SimQemu {
    const known =
      this.#qemus.get(pid) ?? this.guests.liveProcesses.find((each) => each.pid === pid);
    assert(known instanceof SimQemu, 'the driver knows the pid from this host');
    return known;
  }

  ports(): LibvirtDriverHost {
    const { guests, daemon, keepers } = this;
    const memoryFiles = daemon.memoryFiles.port((pid) => this.qemu(pid));
    const { records } = storageOf(guests.host);
    return {
      clock: guests.host.clock,
      daemon: {
        connect: (done) =>
          guests.answer(done, () =>
            daemon.status === 'up' || daemon.status === 'hung'
              ? succeeded(new SimConnection(daemon, keepers))
              : failed(connectionEndedError()),
          ),
      },
      hook: { preserveImageOwners: () => {}, preserveParkedImageOwners: () => {} },
      records: openDomainRecords(records, `${dataDirOf(guests.host)}/domains`),
      snapshots: this.#snapshots(),
      savedMemories: new SavedMemoryRecords(records, memoryFiles, dataDirOf(guests.host)),
      memoryFiles,
      streams: this.#streams(),
      ram: simDomainRam(this.guests, (pid) => this.qemu(pid)),
      disks: this.#disks(),
      findUnmetNeeds: (needs, done) =>
        guests.answer(done, () => succeeded(findUnmetNeeds(guests, needs))),
      checkXml: () => {},
      checkXmlAndFiles: (_domain, done) => this.guests.answer(done, () => succeeded(undefined)),
      findQemu: (name, uuid) => {
        const qemu = daemon.domain(name)?.qemu ?? null;
        if (!qemu?.isAlive || (uuid && uuid !== daemon.domain(name)?.id.uuid)) return null;
        this.#qemus.set(qemu.pid, qemu);
        return { pid: qemu.pid, startTicks: qemu.instance };
      },
      exitCauseOf(name) {
        if (daemon.migratedDomains.has(name)) return 'migrated';
        return daemon.domain(name)?.state.hasCrashed === false ? 'shutDown' : 'unknown';
      },
      keepDefinition: (_id, xml, done) =>
        guests.answer(done, () => succeeded(void this.keptDefinitions.add(xml))),
      keeperProcessLabel: (name) => name,
      findKeepers: (label) => keepers.find(label),
      process: ({ pid }) => this.#process(pid),
      later: (work) => guests.later(TURN_US, work),
    };
  }

  #snapshots(): SnapshotStore {
    const { guests } = this;
    const stored = this.#storedSnapshots;
    return {
      has: (uuid) => stored.has(uuid),
      read: (uuid, done) => guests.answer(done, () => succeeded(stored.get(uuid) ?? [])),
      write: (uuid, snapshots, done) =>
        guests.answer(done, () => succeeded(void stored.set(uuid, snapshots))),
      remove: (uuid) => void stored.delete(uuid),
    };
  }

  #disks(): DomainDiskHost {
    return {
      ...simDiskHost(this.guests),
      reserved: new Set(),
      disksOf: (pid) => simProcessDisks(this.qemu(pid)),
    };
  }

  #process(pid: number): HostProcess {
    const { guests, keepers, daemon } = this;
    const qemu = this.#qemus.get(pid);
    const port = (): SimQemuProcess => new SimQemuProcess(guests, this.qemu(pid));
    return {
      storage: simProcessStorage(guests, () => this.qemu(pid)),
      isAlive: () => qemu?.isAlive ?? keepers.clientsByPid.has(pid),
      isFrozen: () => qemu?.isAlive === true && qemu.isFrozen,
      hasPendingSigterm: () =>
        daemon.domains.some((each) => each.qemu === qemu && each.isAskedToEnd),
      holdMonitor: () => daemon.domains.find((each) => each.qemu === qemu)?.holdMonitor() ?? null,
      openFiles: () => qemu?.block.images.map(({ path }) => path) ?? [],
      freeze: (done) => port().freeze(done),
      thaw: () => qemu?.thaw(),
      kill: (done) => {
        keepers.kill(pid);
        qemu?.kill();
        guests.answer(done, () => succeeded(undefined));
      },
      throttle: (throttle, done) => port().throttle(throttle, done),
      liftThrottle: () => qemu?.threadThrottle.lift(),
    };
  }

  #streams(): DomainStreams {
    const { guests } = this;
    return {
      newSocket: () => {
        this.#sockets += 1;
        const path = `/run/dwcp/stream-${this.#sockets}`;
        return { path, uri: `unix://${path}`, remove: () => {} };
      },
      openPageCarrier: (options) => pageCarrier(guests, null, options),
      openByteCarrier: (options) =>
        passThroughCarrier(options, (run) => guests.later(TURN_US, run)),
      planVideoRescan: (_vm, done) => done(succeeded(undefined)),
      findMemoryBlocks: (_vm, done) => done(succeeded([])),
      openDigests: ({ pid }, options, done) => {
        const process = new SimQemuProcess(guests, this.qemu(pid));
        simSourceMemory(guests, process).openDigests(options, done);
      },
      openStreamFeeder: (options) => new SimFeeder(guests, options),
      openDestinationDigests: (pid, { digestKey }) =>
        simRamDigests(guests, () => requireAlive(this.qemu(pid)), digestKey),
    };
  }
}
