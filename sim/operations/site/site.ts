/**
 * The hosts and agents of one simulated world, configured by the seed's features. The simulation
 * never cleans up on an agent's behalf.
 */

import type { SpawnedNode } from '../../../src/actors/assembly/spawn.ts';
import type { Guest } from '../../../src/ports/hypervisor.ts';
import type { VmHostServices, VmSpec } from '../../../src/ports/vms.ts';
import { PBFT_MEMBERS_MIN } from '../../../src/protocols/consensus/quorum.ts';
import { checkUnmetNeeds } from '../../../src/protocols/vmm/admission.ts';
import {
  type Completion,
  DwcpError,
  failed,
  outcomeOf,
  succeeded,
} from '../../../src/util/errors.ts';
import { SimAgents } from '../../agents/agents.ts';
import { bootGuest } from '../../agents/boot-guest.ts';
import { simProcessInspector } from '../../hypervisor/disk/processes.ts';
import { agentImageRecords, imageRecordsOf } from '../../hypervisor/disk/records.ts';
import { storageOf } from '../../hypervisor/disk/storage.ts';
import { simVolumeHost } from '../../hypervisor/disk/volumes.ts';
import { BRIDGE, findUnmetNeeds } from '../../hypervisor/needs.ts';
import type { SimHost, World } from '../../world/world.ts';
import type { Feature } from '../features.ts';
import { Journal } from '../journal.ts';
import { Absences } from './absences.ts';
import { type CatalogVm, catalogOf, guestSpecOf, rackOf } from './catalog.ts';
import { Copies } from './copies.ts';
import { checkFenceDevice, fencingOf, runFencingCommand } from './fencing-device.ts';
import { SiteLibvirt } from './libvirt.ts';
import { Machine } from './machine.ts';
import { SiteProtection } from './protection.ts';
import { Starts } from './starts.ts';

export const SECOND_US = 1_000_000;
export const SHUTDOWN_TIMEOUT_MS = 8_000;
const SUPERVISOR_US = 2 * SECOND_US;
/** Long time-outs mean few heartbeats, which would otherwise be most events of a run. */
const ELECTION_MS = [400, 1_000, 1_000];
const GRACE_MS = [0, 2_000, 8_000];
const FAILING_RECORD_PERMYRIAD = 400;
const HUNG_STORAGE_PERMYRIAD = 400;

export interface Backup {
  /** The incarnation of the agent that was running when the backup was taken. */
  readonly incarnation: number;
  readonly files: Readonly<Record<string, Uint8Array>>;
  readonly imageRecords: ReadonlyMap<string, string>;
}

export class Site {
  readonly world: World;
  readonly features: ReadonlySet<Feature>;
  readonly journal: Journal = new Journal();
  readonly agents: SimAgents;
  readonly copies: Copies;
  readonly starts: Starts;
  readonly absences: Absences = new Absences(this);
  /** Null at a site without domains. */
  readonly libvirt: SiteLibvirt | null;
  /** Null at a site without protected VMs. */
  readonly protection: SiteProtection | null;
  readonly vms: readonly CatalogVm[];
  /** The VMs whose current disks an operator has named by hand. */
  readonly redefinedVms: Set<string> = new Set();
  readonly machines: readonly Machine[];
  readonly backups: Map<SimHost, Backup> = new Map();
  /** Hosts whose next write of an agent record will fail. */
  readonly failingRecords: Set<SimHost> = new Set();
  /** Hosts with a driver's record that a fault has made unreadable. */
  readonly damaged: Set<SimHost> = new Set();
  /** The VMs of which an operator has deleted a damaged image record. */
  readonly unrecordedDisks: Set<string> = new Set();
  /** The QEMUs whose record of who paused them was damaged. The manual says to resume them by hand. */
  readonly unknownPauses: WeakSet<object> = new WeakSet();
  /** Hosts whose next VM fails to boot. */
  readonly failingBoots: Set<SimHost> = new Set();
  /** True while no faults are injected: before and after the fault phase. */
  isCalm = true;
  /** How to end each task, and each script beside one, that is under way. */
  readonly scriptEndsAtHealing: Set<() => void> = new Set();
  /** A quorum of the voters was reinstalled, or two hosts recovered separately, so there may be two clusters. */
  isBootstrappedTwice = false;

  constructor(world: World, features: ReadonlySet<Feature>) {
    this.world = world;
    this.features = features;
    this.vms = catalogOf(features);
    const random = world.random('site');
    const group = {
      ...firstVoters(world, features),
      electionMs: ELECTION_MS[random.below(ELECTION_MS.length)] as number,
    };
    this.protection = features.has('protection') ? new SiteProtection(this, this.journal) : null;
    this.machines = world.hosts.map((host) => new Machine(this, host, group));
    this.agents = new SimAgents(world, {
      streams: 1,
      resumeGraceMs: GRACE_MS[random.below(GRACE_MS.length)] as number,
      group: (host) => this.machine(host).group,
      labels: (host) => ({ rack: rackOf(host) }),
      fencing: fencingOf(this),
      shutdown: {
        vms: features.has('evacuatesAtShutdown') ? 'migrate' : 'stop',
        timeoutMs: SHUTDOWN_TIMEOUT_MS,
      },
      vms: (host) => this.#vmPorts(host),
      libvirt: (host) => this.libvirt?.on(host) ?? null,
      failsRecord: (host) => this.#failsRecord(host),
      allowsQemuFault: () => !this.isCalm && features.has('qemuFaults'),
      fillsEarly: world.random('early pages').below(3) === 0,
      onRecord: (host, step) => this.journal.record('record', host, step),
      onStarted: (host, node) => this.#started(host, node),
      onExit: (host, error) => this.#exited(host, error),
    });
    // An incoming migration that fails with ENOSPC counts as a disk failure of the host. The
    // destination process then waits until the agent restarts.
    this.journal.on('event', (host, { event }) => {
      if (event.type !== 'migration' || event.status.side !== 'destination') return;
      if (event.status.error?.message.includes('ENOSPC')) this.agents.hostsWithDiskErrors.add(host);
    });
    this.journal.on('asked', (host, { call }) => {
      if (call.command.type === 'prepareShutdown')
        this.machine(host).shutdownSinceUs ??= world.nowUs;
    });
    for (const host of world.hosts)
      storageOf(host).hangs.beginsNow = () => this.#hangsStorage(host);
    this.copies = new Copies(this.agents, this.journal);
    this.starts = new Starts(this.journal, this.agents, this.copies);
    this.libvirt = features.has('domains') ? new SiteLibvirt(this) : null;
    this.journal.on('copyStarted', (host, { copy }) => {
      if (this.machine(host).isIsolated) copy.process.setBlocked(true);
    });
  }

  machine(host: SimHost): Machine {
    return this.machines[host.index] as Machine;
  }

  /** Whether the log of `host` says that the VM has run under its present owner. */
  hasRunAtOwner(host: SimHost, vm: string): boolean {
    const ownership = this.agents.node(host)?.ownership;
    return (ownership?.history(vm)?.ranEpoch ?? 0) === ownership?.get(vm)?.epoch;
  }

  /** Returns false if the boot fails. */
  beginBoot(host: SimHost, vm: string, spec: VmSpec): boolean {
    if (this.failingBoots.delete(host) || this.machine(host).isIsolated) return false;
    if (this.protection?.isLockedOut(host, vm)) return false;
    if (this.world.buggify('a VM fails to boot') && !this.isCalm) return false;
    this.journal.record('booting', host, { vm, spec });
    this.agents.log.vm(vm).isPausedByOperator = false;
    this.agents.log.restarts(vm);
    return true;
  }

  #started(host: SimHost, node: SpawnedNode): void {
    node.view.events$.subscribe((event) => this.journal.record('event', host, { event }));
    node.ownership.onChange((vm, now) => this.journal.record('entry', host, { vm, now }));
    const propose = node.ownership.propose.bind(node.ownership);
    const after = (delayUs: number | undefined, run: () => void): void =>
      delayUs ? void host.after(delayUs, 'late', run) : run();
    node.ownership.propose = (commands, timeoutMs, done) => {
      for (const command of commands) this.journal.record('proposed', host, { command });
      const onDecided: typeof done = (outcome) => {
        const isCommitted = outcome.ok && outcome.value.ok;
        for (const command of commands)
          this.journal.record('decided', host, { command, isCommitted });
        after(this.protection?.answerDelayUs(host, commands[0]), () => done(outcome));
      };
      const send = (): void => propose(commands, timeoutMs, onDecided);
      after(this.protection?.sendDelayUs(host, commands[0]), send);
    };
    this.journal.record('agentStarted', host, { node });
  }

  #exited(host: SimHost, error: DwcpError): void {
    this.journal.record('agentExited', host, {
      error,
      hadStarted: this.agents.node(host) !== null,
    });
    this.machine(host).exit = error;
    this.machine(host).stopAgent(SUPERVISOR_US);
  }

  #failsRecord(host: SimHost): boolean {
    if (this.failingRecords.delete(host)) return true;
    if (this.isCalm || !this.features.has('failingRecords')) return false;
    return host.random('failing records').chance(FAILING_RECORD_PERMYRIAD);
  }

  #hangsStorage(host: SimHost): boolean {
    if (this.isCalm || !this.features.has('hungStorage')) return false;
    return host.random('hanging storage').chance(HUNG_STORAGE_PERMYRIAD);
  }

  #vmPorts(host: SimHost): VmHostServices {
    return {
      bootId: `${this.machine(host).powerLosses}`,
      check: () => null,
      ...(this.protection && { guard: this.protection.guardOf(host) }),
      ...(this.features.has('reboots') && {
        checkMounts: (_vm, _spec, _templates, done) => this.#checkMounts(host, done),
      }),
      findNewerOverlay: (disk, _declared, done) =>
        storageOf(host).hangs.pass([disk], done, () =>
          this.agents
            .guests(host)
            .answer(done, () => succeeded(storageOf(host).findNewerOverlay(disk))),
        ),
      checkHostNeeds: (_vm, _spec, _templates, done) => {
        const guests = this.agents.guests(host);
        guests.answer(done, () =>
          outcomeOf(() => void checkUnmetNeeds(findUnmetNeeds(guests, [BRIDGE]), 'start')),
        );
      },
      open: (vm, spec, done, _templates, onProgress) =>
        this.agents
          .guests(host)
          .afterStartOf(vm, onProgress, () => this.#boot(host, vm, spec, done)),
      volumes: simVolumeHost(host),
      processes: simProcessInspector(this.agents.guests(host)),
      lastImageEpoch: (vm) => imageRecordsOf(host).of(vm)[0]?.epoch ?? 0,
      imageRecordsOf: (vm) => imageRecordsOf(host).of(vm),
      forgetImageRecord: (record) => agentImageRecords(host).forget(record),
      fence: (target, done) => runFencingCommand(this, host, this.world.hostNamed(target), done),
      checkFenceDevice: (target, done) =>
        checkFenceDevice(host, this.machine(this.world.hostNamed(target)), done),
    };
  }

  #checkMounts(host: SimHost, done: Completion<void>): void {
    const problem = this.machine(host).mountProblem();
    this.world.sometimes('a start waited for a mount', problem !== null);
    host.after(1_000, 'mounts', () => done(problem ? failed(problem) : succeeded(undefined)));
  }

  #boot(host: SimHost, vm: string, spec: VmSpec, done: Completion<Guest>): void {
    if (!this.beginBoot(host, vm, spec)) {
      return done(failed(new DwcpError('ERR_DWCP_GUEST_FAILED', `"${vm}" ended as it started`)));
    }
    const epoch = this.agents.node(host)?.ownership.get(vm)?.epoch ?? 0;
    bootGuest(this.agents.guests(host), guestSpecOf(vm, spec, epoch), done);
  }
}

function firstVoters({ hosts }: World, features: ReadonlySet<Feature>): Machine['group'] {
  const isPbft = features.has('pbft') && hosts.length >= PBFT_MEMBERS_MIN;
  const needsFour = isPbft || features.has('engineChanges');
  const fewest = features.has('hostsWithoutVote')
    ? needsFour
      ? PBFT_MEMBERS_MIN
      : 3
    : hosts.length;
  const voters = hosts.slice(0, fewest).map(({ name }) => name);
  return { voters, consensus: isPbft ? 'pbft' : 'raft' };
}
