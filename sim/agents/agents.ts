import { type SpawnedNode, spawnNode } from '../../src/actors/assembly/spawn.ts';
import type { PeerAddress } from '../../src/api.ts';
import { StoppedHypervisor } from '../../src/hypervisors/stopped/hypervisor.ts';
import type { Guest, Hypervisor, MigratedKind } from '../../src/ports/hypervisor.ts';
import { DEFAULT_MODE_CHANGE_LIMITS } from '../../src/protocols/link/mode-governor.ts';
import { isTemporaryRecord } from '../../src/storage/records.ts';
import type { Completion, DwcpError } from '../../src/util/errors.ts';
import { Ledger } from '../checkers/ledger.ts';
import { ModeChanges } from '../checkers/mode-changes.ts';
import { Nonces } from '../checkers/nonces.ts';
import { PageWriteChecker } from '../checkers/page-writes.ts';
import { simHostSigner } from '../fleet/host-signer.ts';
import { GuestLog } from '../hypervisor/guest-log.ts';
import type { GuestProcess } from '../hypervisor/guest-process.ts';
import { type GuestSpec, type GuestWorld, HostGuests } from '../hypervisor/host-guests.ts';
import { freeBytesOf } from '../hypervisor/host-memory.ts';
import { simQemuHypervisor } from '../hypervisor/launcher/launcher.ts';
import { startLibvirtDriver } from '../hypervisor/libvirt/driver.ts';
import { MemoryHypervisorModel } from '../hypervisor/memory-hypervisor.ts';
import { dataDirOf } from '../hypervisor/record-files.ts';
import { simStoppedVmHost } from '../hypervisor/stopped.ts';
import { simPbftDependencies } from '../pbft/dependencies.ts';
import { SimContentCache } from '../transport/bulk/content-cache.ts';
import { LocalSockets } from '../transport/bulk/local-socket.ts';
import { simBulk } from '../transport/bulk.ts';
import { simControl } from '../transport/control.ts';
import { SimTcp } from '../transport/tcp.ts';
import type { SimHost, World } from '../world/world.ts';
import { type AgentOptions, DEFAULT_OPTIONS, MODE_RULES } from './agent-options.ts';
import { bootGuest } from './boot-guest.ts';
import { digestOf, randomOf } from './group.ts';
import { observedLogs, observedStorage } from './observed-storage.ts';

/** Shorter than a real host's, so that the brief faults of a plan cause elections. */
const ELECTION_MS = 150;

/**
 * Round-trip times for a near, a medium and a distant peer. Each pair of hosts switches among them
 * over time.
 */
const ROUND_TRIPS_US = [1_000, 30_000, 90_000];
const RTT_LIFETIME_US: readonly [number, number] = [1_000_000, 8_000_000];

/** Grace periods for a broken link: zero, shorter than most faults, and longer than any fault. */
const GRACES_MS = [0, 2_000, 8_000, 60_000, 60_000];

const CONTROL_PORT = 7_000;
const BULK_PORT = 7_001;
/** The restart delay imitates a service manager. */
const START_AGAIN_US = 1_000_000;
const OPERATION_US: readonly [number, number] = [700, 12_000];

export class SimAgents {
  readonly world: World;
  readonly tcp: SimTcp;
  readonly log: GuestLog = new GuestLog();
  readonly ledger: Ledger = new Ledger();
  readonly pageWrites: PageWriteChecker = new PageWriteChecker();
  readonly nonces: Nonces = new Nonces();
  readonly modeChanges: ModeChanges = new ModeChanges({
    ...DEFAULT_MODE_CHANGE_LIMITS,
    ...MODE_RULES,
  });
  /** Hosts whose agent has had a disk error since it started. */
  readonly hostsWithDiskErrors: Set<SimHost> = new Set();
  readonly declaredBytesByVm: Map<string, number> = new Map();
  readonly powerLosses: Map<SimHost, number> = new Map();
  /** Hosts that a test removes from the cluster. */
  readonly dismissed: Set<string> = new Set();
  /** Hosts whose agent has halted. */
  readonly haltedHosts: Set<string> = new Set();
  /** Hosts whose configuration names no peers, as after `dwcp join`. They have only the log's addresses. */
  readonly withoutPeers: Set<SimHost> = new Set();
  readonly #options: AgentOptions;
  readonly #guests = new Map<string, HostGuests>();
  /** The content caches, which are on disk and so survive agent restarts. */
  readonly #caches = new Map<string, SimContentCache>();
  readonly #nodes = new Map<string, SpawnedNode>();
  readonly #guestWorld: GuestWorld;
  readonly #resumeGraceMs: number;
  readonly #roundTripsByPair = new Map<string, { rttUs: number; untilUs: number }>();
  /** By VM, the host and agent incarnation that is starting it. */
  readonly #launching = new Map<string, { readonly host: SimHost; readonly incarnation: number }>();
  /** The memory that each VM's destination last hashed. Its RAM can outlive its QEMU. */
  readonly #hashedMemoryByVm = new Map<string, GuestProcess['memory']>();

  constructor(world: World, options: Partial<AgentOptions> = {}) {
    this.world = world;
    this.tcp = new SimTcp(world);
    this.#options = { ...DEFAULT_OPTIONS, ...options };
    const { hashes, resumeGraceMs } = this.#options;
    this.#resumeGraceMs =
      resumeGraceMs ?? (GRACES_MS[world.random('grace').below(GRACES_MS.length)] as number);
    const operationUs = new Map<string, number>();
    this.#guestWorld = {
      log: this.log,
      nextInstance: 1,
      declaredBytesByVm: this.declaredBytesByVm,
      allowsQemuFault: this.#options.allowsQemuFault,
      fillsEarly: this.#options.fillsEarly,
      beforeScan: this.#options.beforeScan,
      hashes: (process, firstPage, pageCount) => {
        this.#hashedMemoryByVm.set(process.vm, process.memory);
        return hashes(process, firstPage, pageCount);
      },
      held: (process, page) => this.#onPageRetained(process, page),
      missing: (process, page) => this.#onPageMissing(process, page),
      operationUs: (vm) => {
        const known = operationUs.get(vm);
        const drawn = known ?? world.random(`guest/${vm}`).between(...OPERATION_US);
        operationUs.set(vm, drawn);
        return drawn;
      },
    };
    for (const host of world.hosts) {
      const guests = new HostGuests(host, this.#guestWorld, new LocalSockets(host));
      this.#guests.set(host.name, guests);
      this.#caches.set(host.name, new SimContentCache(host));
      host.whenCrashed(() => {
        this.#nodes.delete(host.name);
        this.modeChanges.restarted(host.name);
        this.hostsWithDiskErrors.delete(host);
      });
    }
  }

  guests(host: SimHost): HostGuests {
    return this.#guests.get(host.name) as HostGuests;
  }

  /** Null while the agent is down or starting. */
  node(host: SimHost): SpawnedNode | null {
    return this.#nodes.get(host.name) ?? null;
  }

  /** The peers in a host's configuration. */
  peersOf(host: SimHost): readonly PeerAddress[] {
    if (this.withoutPeers.has(host)) return [];
    const { strangers } = this.#options;
    return this.world.hosts
      .filter((other) => other !== host)
      .filter(({ name }) => !strangers.includes(name) && !strangers.includes(host.name))
      .map(({ name }) => ({ id: name, host: name, port: CONTROL_PORT }));
  }

  /** Starts a host's agent, initially and after each crash. */
  boot(host: SimHost): void {
    const { world } = this;
    const guests = this.guests(host);
    const { streams, windowBytes, chunkBytes, modeRules, protocols, voters, strangers, onLog } =
      this.#options;
    const { stoppedVms = simStoppedVmHost } = this.#options;
    const peers = this.peersOf(host);
    const hypervisors = new Map<MigratedKind, Hypervisor>([
      ['memory', new MemoryHypervisorModel(guests)],
      ['qemu', simQemuHypervisor(guests)],
      ['stopped', new StoppedHypervisor({ host: stoppedVms(host), clock: host.clock })],
    ]);
    const libvirt = this.#options.libvirt(host);
    const driver = libvirt && startLibvirtDriver(libvirt);
    if (driver !== null) hypervisors.set('libvirt', driver.hypervisor);
    for (const name of Object.keys(host.disk.durableState())) {
      if (isTemporaryRecord(name)) continue;
      world.sometimes('an agent restarted with a fence', name.startsWith('fence/'));
      world.sometimes('an agent restarted with an arrival', name.startsWith('arrival/'));
    }
    const { tcp, ledger, pageWrites, nonces: encryptionObserver } = this;
    const { sockets } = guests;
    const storage = observedStorage(host, {
      fails: () => this.#options.failsRecord(host),
      onError: () => this.hostsWithDiskErrors.add(host),
      onStep: (step) => this.#options.onRecord(host, step),
    });
    const bulk = simBulk({
      tcp,
      host,
      sockets,
      observers: [ledger, pageWrites],
      encryptionObserver,
      caches: (name) => this.#caches.get(name) ?? null,
      rttUs: (peer) => this.#roundTrip(host.name, peer),
    });
    spawnNode(
      host.actorHost(),
      {
        id: host.name,
        peers,
        streams,
        windowBytes,
        chunkBytes,
        encryption: this.#options.encryption ?? 'on',
        linkModeRules: modeRules,
        listen: { host: host.name, port: CONTROL_PORT },
        bulkPort: BULK_PORT,
        ...this.#options.addresses?.(host),
        dataDir: dataDirOf(host),
        resumeGraceMs: this.#resumeGraceMs,
        protocols: protocols(host),
        fencing: this.#options.hasFencing?.(host) === false ? {} : (this.#options.fencing ?? {}),
        shutdown: this.#options.shutdown ?? {},
        labels: this.#options.labels(host),
        placement: this.#options.placement?.(host) ?? {},
        meshHostsMax: this.#options.meshHostsMax,
        group: {
          electionMs: ELECTION_MS,
          ...(strangers.includes(host.name)
            ? { voters: [], join: true }
            : { voters, ...this.#options.group(host) }),
        },
        log: (fields, message) => {
          this.#recordModeChange(host, fields);
          onLog(host, fields, message);
        },
      },
      {
        random: randomOf(host),
        wallMs: () => host.clock.wallMs(),
        clock: host.clock,
        storage,
        digest: digestOf(host),
        openRaftLog: observedLogs(host, () => this.hostsWithDiskErrors.add(host)),
        raftLimits: this.#options.raftLimits,
        pbft: simPbftDependencies(host, storage, () => this.hostsWithDiskErrors.add(host)),
        onHalt: (error) => {
          this.haltedHosts.add(host.name);
          this.#exit(host, error);
        },
        hostSigner: simHostSigner(host.name),
        figures: () => ({
          processors: 1,
          load: 0,
          memoryBytes: guests.memoryBytes,
          roomBytes: freeBytesOf(guests),
          versions: {},
        }),
        control: simControl(tcp, host),
        bulk,
        hypervisors,
        vms: {
          ...this.#options.vms(host),
          domains: driver?.domains,
          isProcessAlive: ({ pid }) =>
            this.guests(host).liveProcesses.some((process) => process.pid === pid),
        },
        ownAddressIn: (subnet) => this.#options.ownAddressIn?.(host, subnet) ?? null,
        cpuUsedUs: () => 0,
        capacity: () => ({
          freeMemoryBytes: freeBytesOf(guests),
          machine: driver ? { hypervisor: ['libvirt'] } : {},
        }),
      },
      (started) => {
        world.sometimes('an agent could not start', !started.ok);
        if (!started.ok) return this.#exit(host, started.error);
        this.#nodes.set(host.name, started.value);
        this.#watch(started.value);
        this.#options.onStarted(host, started.value, bulk);
        this.#watchModes(started.value);
      },
    );
  }

  /** Counts the ownership changes that a campaign must have seen. */
  #watch({ ownership }: SpawnedNode): void {
    const epochsOfMigratingVms = new Map<string, number>();
    ownership.onChange((vm, now) => {
      const before = epochsOfMigratingVms.get(vm);
      if (now === null || now.migration === null) epochsOfMigratingVms.delete(vm);
      else epochsOfMigratingVms.set(vm, now.epoch);
      const isAborted = now !== null && now.migration === null && before === now.epoch;
      this.world.sometimes('the log aborted a migration', isAborted);
    });
  }

  #watchModes({ view }: SpawnedNode): void {
    view.events$.subscribe((event) => {
      if (event.type !== 'linkMode') return;
      const { outcome } = event.change;
      const isMigrating = [...view.migrations.values()].some(({ phase }) => phase === 'precopy');
      this.world.sometimes(
        'a link switched its mode while pages moved',
        outcome === 'agreed' && isMigrating,
      );
      this.world.sometimes('a change of a mode was taken back', outcome === 'rolledBack');
    });
  }

  /**
   * Reads mode changes from the link's log lines, which are written at once. The matching event
   * passes through the node's mailbox and is delayed by a varying time.
   */
  #recordModeChange(
    host: SimHost,
    { peer, outcome, forced }: Readonly<Record<string, unknown>>,
  ): void {
    if (outcome !== 'inForce' || forced !== false || host.name > String(peer)) return;
    this.modeChanges.changed(host.name, String(peer), host.clock.nowUs());
  }

  /** The current round-trip time between two hosts, the same in both directions. */
  #roundTrip(a: string, b: string): number {
    const { nowUs } = this.world;
    const pair = a < b ? `${a} ${b}` : `${b} ${a}`;
    const way = this.#roundTripsByPair.get(pair);
    if (way !== undefined && nowUs < way.untilUs) return way.rttUs;
    const random = this.world.random(`way/${pair}`);
    const rttUs = ROUND_TRIPS_US[random.below(ROUND_TRIPS_US.length)] ?? 0;
    this.#roundTripsByPair.set(pair, {
      rttUs,
      untilUs: nowUs + random.between(...RTT_LIFETIME_US),
    });
    return rttUs;
  }

  /** Ends the agent and starts it again, as its service manager or an operator does. */
  restart(host: SimHost): void {
    if (host.up) host.crash();
    const { world } = this;
    world.schedule(world.nowUs + START_AGAIN_US, 'start again', host.name, null, () => {
      if (host.up) return;
      host.restart();
      this.boot(host);
    });
  }

  /** Starts a new VM: registers it in the log, then starts its process. */
  launch(host: SimHost, spec: GuestSpec, done: Completion<string> = () => {}): void {
    const guests = this.guests(host);
    // A restarted agent kills any guest that has no record yet.
    const history = this.log.vm(spec.vm);
    this.#launching.set(spec.vm, { host, incarnation: host.incarnation });
    const unrecordedReason = 'its agent ended before it had noted it';
    history.lostBecause = unrecordedReason;
    const open = (opened: Completion<Guest>): void =>
      guests.afterStart(() => bootGuest(guests, spec, opened));
    this.node(host)?.adoption.adopt({ name: spec.vm, open }, (outcome) => {
      this.#launching.delete(spec.vm);
      done(outcome);
      if (outcome.ok) {
        if (history.lostBecause === unrecordedReason) history.lostBecause = null;
        return;
      }
      history.lostBecause = `it was not taken: ${outcome.error.message}`;
    });
  }

  /** True while an agent that is still running is starting the VM. */
  isLaunching(vm: string): boolean {
    const launch = this.#launching.get(vm);
    return launch !== undefined && launch.host.incarnation === launch.incarnation;
  }

  #onPageRetained(process: GuestProcess, page: number): void {
    this.world.sometimes('a page was held after a crash');
    const { vm, memory } = process;
    this.ledger.held(vm, page, memory.page(page), this.#hashedMemoryByVm.get(vm)?.page(page));
  }

  #onPageMissing(process: GuestProcess, page: number): void {
    this.world.sometimes('a page was missing after a crash');
    const { vm, memory } = process;
    this.ledger.missing(vm, page, memory.page(page), this.#copies(process, page));
  }

  #copies(process: GuestProcess, page: number): Uint8Array[] {
    const others = this.processesOf(process.vm).filter((other) => other !== process);
    return others.map(({ memory }) => memory.page(page));
  }

  /** The VM's live processes on all hosts. */
  processesOf(vm: string): GuestProcess[] {
    const found: GuestProcess[] = [];
    for (const guests of this.#guests.values()) {
      for (const process of guests.liveProcesses) if (process.vm === vm) found.push(process);
    }
    return found;
  }

  /**
   * Ends the agent right after this event. If it kept voting, the run would hide that the cluster
   * still depends on it.
   */
  #exit(host: SimHost, error: DwcpError): void {
    const { world } = this;
    const { onExit } = this.#options;
    host.after(0, 'exit', () => {
      if (onExit !== undefined) return onExit(host, error);
      if (this.dismissed.has(host.name) && this.haltedHosts.has(host.name)) return host.crash();
      if (this.node(host) === null || this.hostsWithDiskErrors.has(host)) return this.restart(host);
      world.violate('owner-halted', `${host.name}: ${error.message}`);
    });
  }
}
