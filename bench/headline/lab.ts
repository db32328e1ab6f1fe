/** The process that runs the headline's migrations, on host a and in a mount namespace of its own. */
import { execFileSync } from 'node:child_process';
import { mkdirSync } from 'node:fs';
import { freemem } from 'node:os';
import { join } from 'node:path';
import { type DemoCluster, startDemoCluster } from '../../src/lab/cluster.ts';
import { withCleanUp } from '../../src/lab/interruption.ts';
import type { QemuBinary } from '../../src/ports/vmm/host.ts';
import { assert } from '../../src/util/assert.ts';
import { linked, onTwoHosts } from '../cluster.ts';
import { shapeLink, type TwoHosts } from '../migration/namespaces.ts';
import { writeTlsKey } from '../migration/qemu-alone.ts';
import {
  type AgentsWay,
  DOWNTIME_LIMIT_MS,
  migrateWithAgents,
  migrateWithQemu,
  type VmHosts,
  type VmMigration,
  type VmRun,
} from '../migration/qemu-run.ts';
import { type Contender, keyOf, type Workload } from './cases.ts';
import { DEBIAN_BYTES, type DebianGuestName } from './debian-guests.ts';
import type { DebianFiles } from './debian-vm.ts';
import { debianGuests, type Guests, keyValueGuests, writerGuests } from './guests.ts';
import { serveLabProcess } from './lab-process.ts';
import { type RoundEvent, runInTurns, type Side, type SideRuns } from './rounds.ts';
import { describeRound } from './run-text.ts';
import { withPoolGrowthPaused, withWarmMemory } from './warm-memory.ts';

export interface HeadlinePlan {
  readonly directory: string;
  readonly qemu: QemuBinary;
  readonly workload: Workload;
  /** In the order of a round. */
  readonly sides: readonly Contender[];
  readonly rounds: number;
  /** The size of the VM that the agents migrate first, to show how their memory grows; 0 for none. */
  readonly smallBytes: number;
  /** The two hosts, and the host of the key-value guest's client. Null if all sides use loopback. */
  readonly network: (TwoHosts & { readonly enterClient: readonly string[] }) | null;
  /** The files of each Debian guest that a side needs. */
  readonly debian: Partial<Record<DebianGuestName, DebianFiles>>;
}

export interface Measured {
  readonly sides: readonly SideRuns[];
  /** The migrations of the small VM. */
  readonly small: readonly SideRuns[];
}

export type HeadlineReport =
  | { readonly type: 'note'; readonly text: string }
  | ({ readonly type: 'run'; readonly isSmall: boolean } & RoundEvent)
  | ({ readonly type: 'measured' } & Measured);

const LOOPBACK: VmHosts = { addressB: '127.0.0.1', enterB: [] };
const AGENTS_BYTES = 2 ** 30;
let runs = 0;

async function runLab(plan: HeadlinePlan): Promise<void> {
  const { directory, workload, smallBytes, network, debian } = plan;
  mountHugePages(plan);
  writeTlsKey(directory);
  const local = plan.sides.filter(({ megabitsPerSec }) => megabitsPerSec === undefined);
  const remote = plan.sides.filter((side) => !local.includes(side));
  const hasSmall = local.length > 0 && smallBytes > 0;
  const site = { directory, ramDirectory: ramDirectory(plan), onNote };
  // The guests boot side by side, because each keeps one core busy.
  const [smallWriters, ...all] = await Promise.all([
    hasSmall ? writerGuests(site, smallBytes, workload.dirtyBytesPerSec) : {},
    local.length > 0 ? writerGuests(site, workload.memoryBytes, workload.dirtyBytesPerSec) : {},
    network !== null && remote.some(({ guest }) => guest === 'key-value guest')
      ? keyValueGuests(site, workload.keyValueBytes, network.enterClient)
      : {},
    debianGuests(site, debian),
  ]);
  const guests: Guests = Object.assign({}, ...all);
  const measure = (sides: HeadlinePlan['sides'], cluster: DemoCluster | null, isSmall = false) =>
    runInTurns(
      sides.map((side) => sideOf(side, plan, isSmall ? smallWriters : guests, cluster)),
      isSmall ? 1 : plan.rounds,
      (event) => report({ type: 'run', isSmall, ...event }),
    );
  const pool = join(ramDirectory(plan), 'pool');
  // One group after the other, so that no side is burdened by the agents of another case.
  const sides = await withWarmMemory(pool, warmBytes(remote, workload), () =>
    measure(remote, null),
  );
  const small: SideRuns[] = [];
  if (local.length > 0) {
    const ours = local.filter(({ name }) => name === 'dwcp');
    await withCluster(plan, null, (cluster) =>
      withWarmMemory(pool, warmBytes(local, workload), async () => {
        if (hasSmall) small.push(...(await measure(ours, cluster, true)));
        sides.push(...(await measure(local, cluster)));
      }),
    );
  }
  report({ type: 'measured', sides, small });
}

/** Enough for two QEMUs and the agents. dwcp's checks for free memory must pass without it. */
function warmBytes(sides: HeadlinePlan['sides'], workload: Workload): number {
  const sizes = sides.map(({ guest, megabitsPerSec }) => {
    if (megabitsPerSec === undefined) return workload.memoryBytes;
    return guest === 'key-value guest' ? workload.keyValueBytes : DEBIAN_BYTES;
  });
  if (sizes.length === 0) return 0;
  const vmBytes = Math.max(...sizes);
  return Math.max(0, Math.min(2 * vmBytes + AGENTS_BYTES, freemem() - 3 * vmBytes));
}

/** The mount ends with this process's namespace, however the process ends. */
function mountHugePages(plan: HeadlinePlan): void {
  mkdirSync(ramDirectory(plan));
  const options = 'huge=always,size=100%,mode=700';
  execFileSync('mount', ['-t', 'tmpfs', '-o', options, 'dwcp-bench', ramDirectory(plan)]);
}

function ramDirectory({ directory }: HeadlinePlan): string {
  return join(directory, 'ram');
}

function sideOf(
  side: Contender,
  plan: HeadlinePlan,
  guests: Guests,
  cluster: DemoCluster | null,
): Side {
  const next = async (): Promise<VmRun> => {
    const prepare = guests[side.guest];
    assert(prepare !== undefined, `the ${side.guest} guest was saved`);
    runs += 1;
    const name = `run-${runs}`;
    const hosts = side.megabitsPerSec === undefined ? LOOPBACK : setUp(side.megabitsPerSec, plan);
    const run = { name, hosts, directory: plan.directory, maxDowntimeMs: DOWNTIME_LIMIT_MS };
    const { createObserver, ...guest } = await prepare(name);
    return { ...run, ...guest, createObserver: () => withPoolGrowthPaused(createObserver()) };
  };
  const key = keyOf(side);
  if (!('tunings' in side)) {
    const migrate = async () => migrateWithDwcp(side, await next(), plan, cluster);
    return { key, candidates: [{ name: side.name, migrate }] };
  }
  const tls = side.hasTls && { tlsDirectory: plan.directory };
  const candidates = side.tunings.map(({ name, ...tuning }) => ({
    name,
    migrate: async (withinMs: number) =>
      migrateWithQemu(await next(), { ...tuning, ...tls }, withinMs),
  }));
  return { key, candidates, cutOffBy: side.cutOffBy };
}

function setUp(megabitsPerSec: number, { network }: HeadlinePlan): VmHosts {
  assert(network !== null, 'the two hosts exist');
  const bitsPerSec = megabitsPerSec * 1e6;
  shapeLink(network, bitsPerSec);
  return { addressB: network.addresses.b, enterB: network.enter.b, bytesPerSec: bitsPerSec / 8 };
}

/** A migration over a link gets new agents, which know nothing about the VM or the link. */
function migrateWithDwcp(
  { guest }: Contender,
  run: VmRun,
  plan: HeadlinePlan,
  running: DemoCluster | null,
): Promise<VmMigration> {
  const way: AgentsWay = {
    dataPath: guest === 'shared RAM' || guest === 'key-value guest' ? 'direct' : 'stream',
    ...(run.vm.localDisk !== undefined && { disks: 'copy' }),
  };
  if (running !== null) return migrateWithAgents(run, running, way);
  const onRound: VmRun['onRound'] = (...round) => onNote(describeRound(...round));
  return withCluster(plan, plan.network, (cluster) =>
    migrateWithAgents({ ...run, onRound }, cluster, way),
  );
}

async function withCluster<T>(
  { qemu, workload }: HeadlinePlan,
  network: HeadlinePlan['network'],
  work: (cluster: DemoCluster) => Promise<T>,
): Promise<T> {
  const stopping = new AbortController();
  const starting = startDemoCluster({
    settings: { qemu, link: { mode: workload.mode }, log: { level: 'error' } },
    ...(network && onTwoHosts(network.addresses, network.enter.b)),
    signal: stopping.signal,
  });
  const stop = async (): Promise<void> => {
    stopping.abort();
    await (await starting.catch(() => null))?.stop();
  };
  return await withCleanUp(stop, async () => {
    const cluster = await starting;
    await linked(cluster);
    return await work(cluster);
  });
}

function onNote(text: string): void {
  report({ type: 'note', text });
}

function report(message: HeadlineReport): void {
  process.send?.(message);
}

await serveLabProcess(runLab);
