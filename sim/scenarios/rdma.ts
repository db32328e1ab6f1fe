/**
 * The `rdma` scenario: the production logic for RDMA writes, on simulated queue pairs. Guests
 * migrate one after another from the first host to the second, while NICs fail, keys are revoked,
 * links flap and agents die.
 */
import { checkers } from '../checkers/checkers.ts';
import { RdmaWatch } from '../checkers/rdma/watch.ts';
import { DestinationAgent } from '../rdma/destination-agent.ts';
import type { VersionedMemory } from '../rdma/memory.ts';
import { RdmaMigration } from '../rdma/migration.ts';
import { RdmaNic } from '../rdma/nic.ts';
import { SourceAgent } from '../rdma/source-agent.ts';
import { SimTcp } from '../transport/tcp.ts';
import type { Fault, FaultKind } from '../world/fault-plan.ts';
import type { Run, Scenario } from '../world/scenario.ts';
import type { Checker } from '../world/violation.ts';
import type { SimHost, World } from '../world/world.ts';

const FAULTS: readonly FaultKind[] = [
  ...(['partition', 'loss', 'slow', 'clog', 'reset', 'guest-kill', 'crash', 'pause'] as const),
];
const PAGES: readonly [number, number] = [8, 32];
const WRITE_EVERY_US: readonly [number, number] = [500, 5_000];
/** The time that a guest runs at its destination, where late writes would hit its memory. */
const RUN_AT_DESTINATION_US = 1_000_000;
/** Commits after healing that count as progress. */
const PROGRESS_COMMITS = 2;

class RdmaRun {
  readonly watch: RdmaWatch = new RdmaWatch();
  readonly #world: World;
  readonly #tcp: SimTcp;
  readonly #nics: readonly RdmaNic[];
  readonly #migrations: RdmaMigration[] = [];
  #sessions = 0;
  #version = 0;
  #commits = 0;
  #commitsBefore: number | null = null;

  constructor(world: World) {
    this.#world = world;
    this.#tcp = new SimTcp(world);
    this.#nics = world.hosts.map((host) => new RdmaNic(host, this.watch));
    this.#startNextMigration();
    world.faultHandlers.set('reset', (fault) => this.#breakPair(fault));
    world.faultHandlers.set('guest-kill', (fault) => this.#revokeKey(fault));
  }

  boot(host: SimHost): void {
    const { watch } = this;
    const tcp = this.#tcp;
    const nic = this.#nics[host.index] as RdmaNic;
    if (host.index === 0) {
      new SourceAgent(host, {
        tcp,
        nic,
        watch,
        migration: () => this.#migrations.at(-1) as RdmaMigration,
        committed: (migration) => this.#committed(migration),
      });
      return;
    }
    new DestinationAgent(host, {
      tcp,
      nic,
      watch,
      migrationByNumber: (number) => this.#migrations[number] as RdmaMigration,
      resumed: ({ destination }) => this.#runs(destination),
      nextSession: () => {
        this.#sessions += 1;
        return this.#sessions;
      },
    });
  }

  progressed(): boolean {
    this.#commitsBefore ??= this.#commits;
    return this.#commits >= this.#commitsBefore + PROGRESS_COMMITS;
  }

  get finalState(): unknown {
    return this.#migrations.map(({ source, destination }) => [
      source.versions,
      destination.versions,
    ]);
  }

  #startNextMigration(): void {
    const random = this.#world.random('moves');
    const migration = new RdmaMigration(this.#migrations.length, random.between(...PAGES));
    this.#migrations.push(migration);
    this.#runs(migration.source);
  }

  /**
   * Starts the next migration. A commit may be reported again by a later session, which is ignored.
   */
  #committed(migration: RdmaMigration): void {
    if (this.#migrations.at(-1) !== migration) return;
    this.#commits += 1;
    this.#world.sometimes('a guest moved');
    const { nowUs } = this.#world;
    this.#world.schedule(nowUs + RUN_AT_DESTINATION_US, 'guest', 'guest', null, () => {
      migration.destination.isRunning = false;
    });
    this.#startNextMigration();
  }

  /** Starts the guest's workload, which writes to `memory` for as long as the guest runs there. */
  #runs(memory: VersionedMemory): void {
    memory.isRunning = true;
    const random = this.#world.random('guest');
    const write = (): void => {
      if (!memory.isRunning) return;
      this.#version += 1;
      memory.write(random.below(memory.pageCount), this.#version);
      again();
    };
    const again = (): void => {
      const atUs = this.#world.nowUs + random.between(...WRITE_EVERY_US);
      this.#world.schedule(atUs, 'guest', 'guest', null, write);
    };
    again();
  }

  /** Simulates a NIC failure that breaks one queue pair, at one end only. */
  #breakPair(fault: Fault): boolean {
    if (fault.kind !== 'reset') return false;
    const host = this.#world.hostAt(fault.from);
    const random = host.random('card');
    const pair = this.#nics[host.index]?.anyOf((count) => random.below(count)) ?? null;
    pair?.breaks();
    return pair !== null;
  }

  /** Invalidates one of the destination's memory keys in the middle of a transfer. */
  #revokeKey(fault: Fault): boolean {
    if (fault.kind !== 'guest-kill') return false;
    const nic = this.#nics[1] as RdmaNic;
    const random = nic.host.random('card');
    const region = nic.anyRegion((count) => random.below(count));
    if (region !== null) nic.deregister(region, () => {});
    return region !== null;
  }
}

export function rdmaScenario(): Scenario {
  const runs = new WeakMap<World, RdmaRun>();
  const runOf = (world: World): RdmaRun => {
    const known = runs.get(world);
    if (known !== undefined) return known;
    const run = new RdmaRun(world);
    runs.set(world, run);
    return run;
  };
  const rule = (name: string, check: (watch: RdmaWatch) => string | null): Checker<Run> =>
    checkers.invariant(name, ({ world }) => check(runOf(world).watch));
  return {
    name: 'rdma',
    depth: 'core',
    describe: 'queue pairs that write into a guest: what may be sent again, and when it may resume',
    hosts: 2,
    boot: (host) => runOf(host.world).boot(host),
    faults: FAULTS,
    models: [
      ['partition', 'loss', 'slow'],
      ['reset', 'guest-kill'],
      ['crash', 'pause'],
    ],
    faultyHostsMax: 2,
    timing: { setUpUs: 50_000, chaosUs: 2_000_000, progressUs: 40_000_000 },
    checkers: [
      rule('rdma-regions', ({ regions }) => regions.finding),
      rule('rdma-paths', ({ paths }) => paths.finding),
      rule('rdma-writes', ({ writes }) => writes.finding),
      rule('rdma-landings', ({ pageWrites }) => pageWrites.finding),
      rule('rdma-credits', ({ credits }) => credits.finding),
    ],
    progressed: ({ world }) => runOf(world).progressed(),
    finalState: ({ world }) => runOf(world).finalState,
    probes: [
      ...['a guest moved', 'work was flushed', 'a receiver was not ready'],
      ...['retries of a queue pair were exhausted', 'a write met a key that was revoked'],
      ...['a write landed whose queue pair had failed'],
      ...['a write met a queue pair that takes none', 'pages fell back to TCP'],
      ...['a completion came before its writes were there'],
      ...['a write was there and its completion says flushed'],
      ...['completions came in another order than their chunks'],
      ...['a session ended with work outstanding', 'two rounds were under way'],
      'a page changed between its digest and the card',
      ...['pages came back from TCP', 'the destination said that a queue pair was drained'],
    ],
  };
}
