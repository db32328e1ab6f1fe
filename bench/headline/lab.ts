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
  DOWNTIME_LIMIT_MS,
  migrateWithAgents,
  migrateWithQemu,
  type VmHosts,
  type VmMigration,
  type VmRun,
} from '../migration/qemu-run.ts';
import {
  type Contender,
  ENCRYPTIONS,
  type Encryption,
  hasSharedRam,
  keyOf,
  type Link,
  type Ours,
  SERVER_BYTES,
  type Workload,
} from './cases.ts';
import { type Guests, keyValueGuests, serverGuests, writerGuests } from './guests.ts';
import { serveLabProcess } from './lab-process.ts';
import { type RoundEvent, runInTurns, type Side, type SideRuns } from './rounds.ts';
import type { ServerFiles } from './server.ts';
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
  /** Null if no side needs the Debian server. */
  readonly server: ServerFiles | null;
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
  const { directory, workload, smallBytes, network, server } = plan;
  mountHugePages(plan);
  writeTlsKey(directory);
  const local = plan.sides.filter(({ link }) => link === undefined);
  const remote = plan.sides.filter(({ link }) => link !== undefined);
  const hasSmall = local.length > 0 && smallBytes > 0;
  const onNote = (text: string): void => report({ type: 'note', text });
  const site = { directory, ramDirectory: ramDirectory(plan), onNote };
  // The guests boot side by side, because each keeps one core busy.
  const [smallWriters, ...all] = await Promise.all([
    hasSmall ? writerGuests(site, smallBytes, workload.dirtyBytesPerSec) : {},
    local.length > 0 ? writerGuests(site, workload.memoryBytes, workload.dirtyBytesPerSec) : {},
    network !== null && remote.some(({ guest }) => guest === 'key-value')
      ? keyValueGuests(site, workload.keyValueBytes, network.enterClient)
      : {},
    server === null ? {} : serverGuests(site, server),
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
  for (const encryption of ENCRYPTIONS) {
    const group = local.filter(
      ({ isInPlainCase = false }) => isInPlainCase === (encryption === 'off'),
    );
    if (group.length === 0) continue;
    const ours = group.filter((side) => 'isHeld' in side);
    await withCluster(plan, encryption, null, (cluster) =>
      withWarmMemory(pool, warmBytes(group, workload), async () => {
        if (hasSmall) small.push(...(await measure(ours, cluster, true)));
        sides.push(...(await measure(group, cluster)));
      }),
    );
  }
  report({ type: 'measured', sides, small });
}

/** Enough for two QEMUs and the agents. dwcp's checks for free memory must pass without it. */
function warmBytes(sides: HeadlinePlan['sides'], workload: Workload): number {
  const sizes = sides.map(({ guest, link }) => {
    if (link === undefined) return workload.memoryBytes;
    return guest === 'key-value' ? workload.keyValueBytes : SERVER_BYTES;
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
    const hosts = side.link === undefined ? LOOPBACK : setUp(side.link, plan);
    const run = { name, hosts, directory: plan.directory, maxDowntimeMs: DOWNTIME_LIMIT_MS };
    const { createObserver, ...guest } = await prepare(name);
    return { ...run, ...guest, createObserver: () => withPoolGrowthPaused(createObserver()) };
  };
  const key = keyOf(side);
  if ('isHeld' in side) {
    const migrate = async () => migrateWithDwcp(side, await next(), plan, cluster);
    return { key, candidates: [{ name: side.name, migrate }] };
  }
  const tls = side.encryption === 'on' ? { tlsDirectory: plan.directory } : {};
  const candidates = side.tunings.map(({ name, tuning }) => ({
    name,
    migrate: async () => migrateWithQemu(await next(), { ...tuning, ...tls }),
  }));
  return { key, candidates };
}

function setUp({ bitsPerSec, limitedBy }: Link, { network }: HeadlinePlan): VmHosts {
  assert(network !== null, 'the two hosts exist');
  const isShaped = limitedBy === 'shaper';
  shapeLink(network, isShaped ? bitsPerSec : 0);
  const rate = isShaped ? { bytesPerSec: bitsPerSec / 8 } : { maxBandwidth: bitsPerSec / 8 };
  return { addressB: network.addresses.b, enterB: network.enter.b, ...rate };
}

/** A migration over a link gets new agents, which know nothing about the VM or the link. */
function migrateWithDwcp(
  side: Ours,
  run: VmRun,
  plan: HeadlinePlan,
  running: DemoCluster | null,
): Promise<VmMigration> {
  const way = { dataPath: hasSharedRam(side) ? 'direct' : 'stream', isHeld: side.isHeld } as const;
  const migrate = (cluster: DemoCluster) => migrateWithAgents(run, cluster, way);
  return running === null
    ? withCluster(plan, side.encryption, plan.network, migrate)
    : migrate(running);
}

async function withCluster<T>(
  { qemu, workload }: HeadlinePlan,
  encryption: Encryption,
  network: HeadlinePlan['network'],
  work: (cluster: DemoCluster) => Promise<T>,
): Promise<T> {
  const stopping = new AbortController();
  const starting = startDemoCluster({
    settings: { qemu, link: { encryption, mode: workload.mode }, log: { level: 'error' } },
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

function report(message: HeadlineReport): void {
  process.send?.(message);
}

await serveLabProcess(runLab);
