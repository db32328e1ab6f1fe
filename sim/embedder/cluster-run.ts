/** One world of `simulateCluster`: a shipped node on every host, with the embedder's agent on top. */
import { NodeAssembly } from '../../src/actors/assembly/assembly.ts';
import type { HostIdentity } from '../../src/actors/assembly/host-identity.ts';
import { whenRecoveredVmsListed } from '../../src/actors/assembly/recovered-view.ts';
import type { RunningNode } from '../../src/actors/assembly/running-node.ts';
import type { SpawnedNode } from '../../src/actors/assembly/spawn.ts';
import { RestartNeededError } from '../../src/actors/consensus/cluster-errors.ts';
import type { PeerProtocol } from '../../src/actors/protocols.ts';
import type { DwcpNode } from '../../src/api/node.ts';
import type { BulkTransport } from '../../src/ports/transport.ts';
import type { RaftLimits } from '../../src/protocols/raft/limits.ts';
import { DEFAULT_SETTINGS } from '../../src/protocols/settings/table.ts';
import type { DwcpError } from '../../src/util/errors.ts';
import { SimAgents } from '../agents/agents.ts';
import { handleProcessFaults } from '../agents/process-faults.ts';
import { GuestWrites } from '../checkers/guest-writes.ts';
import { HeldCopies } from '../checkers/held-copies.ts';
import type { MigrationWatch } from '../checkers/migration.ts';
import { OneRunner } from '../checkers/one-runner.ts';
import { NeedlessPause } from '../checkers/qemu/needless-pause.ts';
import { SimEventLoop } from '../event-loop/event-loop.ts';
import { randomFraction } from '../event-loop/substitutes.ts';
import { after } from '../event-loop/timers.ts';
import { TrueImageRecords } from '../hypervisor/disk/true-records.ts';
import { freeBytesOf } from '../hypervisor/host-memory.ts';
import type { Timing } from '../world/scenario.ts';
import type { SimHost, World } from '../world/world.ts';
import { Coverage } from './coverage.ts';
import { ClusterGuests } from './guests.ts';
import { Machines } from './machines.ts';
import { Observer } from './observer.ts';
import { type ClusterScenario, type HostOptions, hostOptionsOf } from './options.ts';
import { isCausedByStop, rejectLazyResult } from './outcomes.ts';
import { Requests } from './requests.ts';
import { Settling } from './settling.ts';
import { SimStateStore } from './state-store.ts';
import { WritePauses } from './write-pauses.ts';

export interface RunOptions<Fakes = void> extends ClusterScenario<Fakes> {
  /** Serves dwcp's own tests. */
  readonly onRun?: (run: ClusterRun<Fakes>) => void;
}

/** A simulated host has no certificates. */
const NO_CERTIFICATES: HostIdentity = {
  warnings: () => [],
  expiries: () => [],
  reload: () => {},
};
/** Any command turns fencing on, and the simulated port runs none. */
const POWER_SWITCH = { command: ['off', '@HOST@'], hosts: {} };
const NO_LINK_SAMPLES = { read: () => [], add: () => {} };

/** With the real limits, no run is long enough for a host to catch up by snapshot. */
const SNAPSHOT_LIMITS: readonly Partial<RaftLimits>[] = [
  { snapshotEveryEntries: 16, keptTailEntries: 0 },
  { snapshotEveryEntries: 32, keptTailEntries: 4 },
  { snapshotEveryEntries: 64, keptTailEntries: 16 },
  {},
];

interface Started {
  readonly node: RunningNode;
  /** Aborted when the node stops. */
  readonly signal: AbortSignal;
}

export class ClusterRun<Fakes = void> implements MigrationWatch {
  readonly loop: SimEventLoop;
  readonly agents: SimAgents;
  readonly machines: Machines;
  readonly settling: Settling;
  readonly coverage: Coverage;
  readonly oneRunner: OneRunner;
  readonly guestWrites: GuestWrites;
  readonly heldCopies: HeldCopies = new HeldCopies();
  readonly imageRecords: TrueImageRecords;
  readonly needlessPause: NeedlessPause | null;
  readonly #options: RunOptions<Fakes>;
  readonly #observer: Observer<Fakes>;
  readonly #guests: ClusterGuests;
  readonly #requests: Requests;
  readonly #stateStores: readonly SimStateStore[];
  readonly #assemblies = new Map<SimHost, NodeAssembly>();
  readonly #started = new Map<SimHost, Started>();
  /** The hosts whose latest agent has not returned. */
  readonly #busy = new Set<SimHost>();
  readonly #writePauses: WritePauses;
  #isSetUp = false;

  constructor(world: World, options: RunOptions<Fakes>, timing: Timing) {
    this.#options = options;
    this.#writePauses = new WritePauses(world);
    const hostOptions = world.hosts.map(({ name }) => hostOptionsOf(options, name));
    const optionsOf = ({ index }: SimHost): HostOptions => hostOptions[index] as HostOptions;
    const agents = new SimAgents(world, {
      labels: (host) => optionsOf(host).labels,
      placement: (host) => optionsOf(host).placement,
      raftLimits: SNAPSHOT_LIMITS[world.random('snapshots').below(SNAPSHOT_LIMITS.length)] ?? {},
      resumeGraceMs: DEFAULT_SETTINGS['migrations.resumeGraceMs'],
      protocols: (host) => this.#assemble(host),
      vms: (host) => this.#guests.vmPorts(host, (target) => this.machines.powerCycle(target)),
      fencing: options.fencing && { ...options.fencing, ...POWER_SWITCH },
      onStarted: (host, spawned, bulk) => {
        this.#requests.watch(host, spawned);
        this.#writePauses.watch(host, spawned);
        this.#guests.started(host, spawned);
        whenRecoveredVmsListed(spawned.view, host.clock, () =>
          this.#startNode(host, spawned, bulk),
        );
      },
      onExit: (host, error) => this.#exited(host, error),
    });
    this.agents = agents;
    for (const host of world.hosts) agents.guests(host).memoryBytes = optionsOf(host).memoryBytes;
    this.oneRunner = new OneRunner(agents.log);
    this.guestWrites = new GuestWrites(agents.log);
    this.imageRecords = new TrueImageRecords(world, agents.log);
    const isCalm = world.plan.faults.length === 0;
    this.needlessPause = isCalm
      ? new NeedlessPause(agents.log, (vm) => agents.processesOf(vm))
      : null;
    this.#guests = new ClusterGuests(agents, options.guests ?? {});
    this.#requests = new Requests(agents, this.heldCopies);
    this.#stateStores = world.hosts.map((host) => new SimStateStore(host));
    handleProcessFaults(agents);
    this.machines = new Machines(agents, (host) => this.#shutDown(host));
    this.coverage = new Coverage(world.plan, world.hosts.length, timing);
    for (const host of world.hosts) {
      host.whenCrashed(() => void this.#started.delete(host));
    }
    world.schedule(timing.setUpUs, 'phase', 'agents', null, () => this.#endSetUp());
    const dependencies = {
      machines: this.machines,
      coverage: this.coverage,
      loop: () => this.loop,
      nodes: (): readonly DwcpNode[] =>
        world.hosts.map((host) => this.node(host)).filter((node) => node !== null),
    };
    const observer = new Observer(options, { ...dependencies, world });
    this.#observer = observer;
    const { settled } = options;
    this.settling = new Settling(options, timing, {
      ...dependencies,
      agents,
      observer,
      requests: this.#requests,
      settled: settled && (() => settled(observer.giveNodes(), observer.fakes)),
      haveAgentsReturned: () => this.#busy.size === 0,
    });
    options.onRun?.(this);
    // Last, because it changes global state that only its disposal restores.
    this.loop = new SimEventLoop(
      agents.tcp,
      (host) => ({
        totalBytes: agents.guests(host).memoryBytes,
        freeBytes: freeBytesOf(agents.guests(host)),
      }),
      (error, { name }) => this.#endsWithProcess(error, name),
    );
  }

  /** Null while the host is down or starting, and after its node was stopped. */
  node(host: SimHost): DwcpNode | null {
    const started = this.#started.get(host);
    return started === undefined || started.signal.aborted ? null : started.node;
  }

  leader(): SimHost | undefined {
    return this.agents.world.hosts.find((host) => this.node(host)?.group().leader === host.name);
  }

  #assemble(host: SimHost): readonly PeerProtocol[] {
    const given = this.#options.actors;
    const actors =
      (typeof given === 'function' ? given(host.name, this.#observer.fakes) : given) ?? [];
    const assembly = new NodeAssembly(
      { id: host.name, peers: this.agents.peersOf(host), dataDir: `/data/${host.name}`, actors },
      {
        host: host.actorHost(),
        stateStore: this.#stateStores[host.index] as SimStateStore,
        linkSamples: NO_LINK_SAMPLES,
      },
    );
    this.#assemblies.set(host, assembly);
    return assembly.protocols;
  }

  #startNode(host: SimHost, spawned: SpawnedNode, bulk: BulkTransport): void {
    const assembly = this.#assemblies.get(host) as NodeAssembly;
    const stopping = new AbortController();
    const node = assembly.start(spawned, {
      bulk,
      identity: NO_CERTIFICATES,
      substituteGuest: (handle) => this.#guests.substitute(host, handle),
      onException: (error) => {
        if (this.#options.tolerateExceptions !== true) this.loop.fail('exception', error);
      },
      callWatcher: this.#observer.watchCalls(host),
      onStopping: () => {
        this.settling.stopped(host);
        stopping.abort();
      },
      close: async () => {
        await assembly.close();
        bulk.close();
      },
    });
    // A test's teardown would otherwise run the agent's abort listeners on the real machine.
    const stop = node.stop.bind(node);
    node.stop = () => (this.loop.hasEnded ? Promise.resolve() : stop());
    this.#writePauses.watchVmCalls(host, node);
    this.#started.set(host, { node, signal: stopping.signal });
    if (this.#isSetUp) this.#startAgent(host);
  }

  #endSetUp(): void {
    const { world } = this.agents;
    const missing = this.#guests.notYetRunning();
    if (missing !== null) {
      return world.violate('set-up', `${missing} when the set-up ended: raise timing.setUpUs`);
    }
    this.#isSetUp = true;
    for (const host of this.#started.keys()) this.#startAgent(host);
    this.#observer.start();
  }

  /** Starts the agent in an event of its host, which makes the host's process its own. */
  #startAgent(host: SimHost): void {
    const { node, signal } = this.#started.get(host) as Started;
    const process = this.loop.processOf(host);
    const sleep = (ms: number): Promise<void> => this.loop.timers.wait(after(ms), undefined);
    const run = async (): Promise<void> => {
      try {
        const random = (): number => randomFraction(process);
        const files = this.loop.files.promisesOf(host);
        const context = { sleep, random, signal, files, fakes: this.#observer.fakes };
        rejectLazyResult('agent', await this.#options.agent(node, context));
      } catch (error) {
        if (!(signal.aborted && isCausedByStop(error))) this.loop.fail('agent', error);
      }
      this.#busy.delete(host);
    };
    this.#busy.add(host);
    host.after(0, 'agent', () => void run());
  }

  /** Does what an agent does on SIGTERM. The returned function tells whether its process would exit. */
  #shutDown(host: SimHost): () => boolean {
    const started = this.#started.get(host);
    if (started === undefined) return () => true;
    let hasStopped = false;
    const stop = async (): Promise<void> => {
      await started.node.stop();
      hasStopped = true;
    };
    host.after(0, 'SIGTERM', () => void stop());
    const hasTimer = (): boolean =>
      this.loop.timers.pending().some(({ process }) => process.name === host.name);
    return () => hasStopped && !this.#busy.has(host) && !hasTimer();
  }

  /** A process that is told to stop may end at the first call that fails for that reason. */
  #endsWithProcess(error: unknown, host: string): boolean {
    return (
      this.machines.down('stopping').some(({ name }) => name === host) && isCausedByStop(error)
    );
  }

  /** Acts as the service manager of an agent whose node has halted or could not start. */
  #exited(host: SimHost, error: DwcpError): void {
    const { agents } = this;
    const started = this.#started.get(host);
    const isRemoved = this.#requests.removed.has(host.name);
    const mayRestart =
      started === undefined ||
      agents.hostsWithDiskErrors.has(host) ||
      error instanceof RestartNeededError;
    started?.node.halt(error);
    if (error.code === 'ERR_DWCP_CORRUPT') this.settling.damaged(host, error);
    if (isRemoved && error.code === 'ERR_DWCP_CONFIG') this.settling.stopped(host);
    else if (mayRestart) host.after(0, 'exited', () => this.machines.restart(host));
    else agents.world.violate('owner-halted', `${host.name}: ${error.message}`);
  }
}
