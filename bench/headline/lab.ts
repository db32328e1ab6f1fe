/** The process that runs the headline's migrations, on host a and in a mount namespace of its own. */
import { execFileSync } from 'node:child_process';
import { mkdirSync } from 'node:fs';
import { freemem } from 'node:os';
import { join } from 'node:path';
import { type DemoCluster, startDemoCluster } from '../../src/cli/demo/cluster.ts';
import type { QemuBinary } from '../../src/ports/vmm/host.ts';
import { assert } from '../../src/util/assert.ts';
import { formatBytes } from '../../src/util/units.ts';
import { linked, onTwoHosts } from '../cluster.ts';
import { cleanedUp } from '../interruption.ts';
import { serveLabProcess } from '../migration/lab-process.ts';
import { writeTlsKey } from '../migration/qemu-alone.ts';
import {
  DOWNTIME_LIMIT_MS,
  moveByAgents,
  moveByQemu,
  type VmHosts,
  type VmMove,
  type VmRun,
} from '../migration/qemu-run.ts';
import { benchVm, serialFolderOf, withPrivateRam, withRamIn } from '../migration/qemu-vm.ts';
import { tickWitness } from '../migration/witness.ts';
import { clientWitness } from '../wan/client-witness.ts';
import { saveGuest } from '../wan/guest.ts';
import {
  type Encryption,
  FILL_PERCENT,
  type GuestName,
  keyOf,
  type Ours,
  type Peer,
  type Workload,
} from './cases.ts';
import { type RoundEvent, runInTurns, type Side, type SideRuns } from './rounds.ts';
import { withWarmMemory } from './warm-memory.ts';

export interface HeadlinePlan {
  readonly folder: string;
  readonly qemu: QemuBinary;
  readonly workload: Workload;
  /** In the order of a round. */
  readonly sides: readonly (Ours | Peer)[];
  readonly rounds: number;
  /** The size of the VM that the agents migrate first, to show how their memory grows; 0 for none. */
  readonly smallBytes: number;
  /** The shaped link of the key-value guest. Null if no side needs it. */
  readonly link: {
    readonly addressA: string;
    readonly hosts: VmHosts;
    readonly enterClient: readonly string[];
  } | null;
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

/** Prepares the next migration of each kind of guest. */
type Guests = Partial<Record<GuestName, (name: string) => VmRun>>;
type Clusters = ReadonlyMap<Encryption, DemoCluster>;

const LOOPBACK: VmHosts = { addressB: '127.0.0.1', enterB: [] };
const KEY_VALUE_LOAD = { name: 'key-value', seed: 1, operationsPerSec: 200, writeShare: 0.25 };
let runs = 0;

async function runLab(plan: HeadlinePlan): Promise<void> {
  const { folder, workload, smallBytes } = plan;
  mountHugePages(plan);
  writeTlsKey(folder);
  const local = plan.sides.filter(({ guest }) => guest !== 'key-value');
  const ours = local.filter((side) => !('tunings' in side));
  const hasSmall = ours.length > 0 && smallBytes > 0;
  // The guests boot side by side, because each keeps one core busy.
  const [writers, smallWriters, keyValue] = await Promise.all([
    local.length > 0 ? saveWriter(plan, workload.memoryBytes) : {},
    hasSmall ? saveWriter(plan, smallBytes) : {},
    saveKeyValue(plan),
  ]);
  const encryptions = [...new Set(ours.map(({ encryption }) => encryption))];
  await withClusters(plan, encryptions, async (clusters) => {
    const measure = (sides: HeadlinePlan['sides'], guests: Guests, isSmall: boolean) =>
      runInTurns(
        sides.map((side) => sideOf(side, plan, guests, clusters)),
        isSmall ? 1 : plan.rounds,
        (event) => report({ type: 'run', isSmall, ...event }),
      );
    await withWarmMemory(join(ramDirectory(plan), 'pool'), warmBytes(plan), async () => {
      const small = await measure(hasSmall ? ours : [], smallWriters, true);
      const sides = await measure(plan.sides, { ...writers, ...keyValue }, false);
      report({ type: 'measured', sides, small });
    });
  });
}

/** Enough for two QEMUs and the agents. dwcp's checks for free memory must pass without it. */
function warmBytes({ sides, workload }: HeadlinePlan): number {
  const sizes = sides.map(({ guest }) =>
    guest === 'key-value' ? workload.keyValueBytes : workload.memoryBytes,
  );
  const vmBytes = Math.max(...sizes);
  return Math.max(0, Math.min(2.25 * vmBytes, freemem() - 3 * vmBytes));
}

/** The mount ends with this process's namespace, however the process ends. */
function mountHugePages(plan: HeadlinePlan): void {
  mkdirSync(ramDirectory(plan));
  const options = 'huge=always,size=100%,mode=700';
  execFileSync('mount', ['-t', 'tmpfs', '-o', options, 'dwcp-bench', ramDirectory(plan)]);
}

function ramDirectory({ folder }: HeadlinePlan): string {
  return join(folder, 'ram');
}

async function saveWriter(plan: HeadlinePlan, memoryBytes: number): Promise<Guests> {
  const { folder, workload } = plan;
  const saved = await benchVm(folder, {
    memoryBytes,
    dirtyBytesPerSec: workload.dirtyBytesPerSec,
    fillPercent: FILL_PERCENT,
    hasHugePages: false,
    isSparse: false,
  });
  report({ type: 'note', text: `the guest of ${formatBytes(memoryBytes)} is filled and saved` });
  const runOf = (vm: typeof saved) => (name: string) => ({
    vm,
    name,
    folder,
    hosts: LOOPBACK,
    maxDowntimeMs: DOWNTIME_LIMIT_MS,
    witness: () => tickWitness(serialFolderOf(folder, name)),
  });
  return {
    shared: runOf(withRamIn(saved, ramDirectory(plan))),
    private: runOf(withPrivateRam(saved)),
  };
}

async function saveKeyValue(plan: HeadlinePlan): Promise<Guests> {
  if (plan.link === null) return {};
  const { folder, workload } = plan;
  const { hosts, enterClient } = plan.link;
  const memoryBytes = workload.keyValueBytes;
  const saved = await saveGuest({ ...KEY_VALUE_LOAD, folder, memoryBytes, enterClient });
  const used = `${Math.round(100 * saved.nonZeroShare)} % of its pages are not zero`;
  report({ type: 'note', text: `the key-value guest is filled and saved: ${used}` });
  const vm = withRamIn(saved, ramDirectory(plan));
  const witness = () => clientWitness(saved, enterClient);
  const run = { vm, folder, hosts, witness, maxDowntimeMs: DOWNTIME_LIMIT_MS };
  return { 'key-value': (name) => ({ ...run, name }) };
}

function sideOf(side: Ours | Peer, plan: HeadlinePlan, guests: Guests, clusters: Clusters): Side {
  const next = (): VmRun => {
    const prepare = guests[side.guest];
    assert(prepare !== undefined, `the ${side.guest} guest was saved`);
    runs += 1;
    return prepare(`run-${runs}`);
  };
  if (!('tunings' in side)) {
    const migrate = () => moveByDwcp(side, next(), plan, clusters);
    return { key: keyOf(side), candidates: [{ name: side.name, migrate }] };
  }
  const tls = side.encryption === 'on' ? { tlsDirectory: plan.folder } : {};
  const candidates = side.tunings.map(({ name, tuning }) => ({
    name,
    migrate: () => moveByQemu(next(), { ...tuning, ...tls }),
  }));
  return { key: keyOf(side), candidates };
}

/** The key-value guest gets new agents each time, which know nothing about it or the link. */
async function moveByDwcp(
  { guest, encryption, isHeld }: Ours,
  run: VmRun,
  plan: HeadlinePlan,
  clusters: Clusters,
): Promise<VmMove> {
  const way = { dataPath: guest === 'private' ? 'stream' : 'direct', isHeld } as const;
  const move = (cluster: DemoCluster) => moveByAgents(run, cluster, way);
  if (guest === 'key-value') return await withCluster(plan, encryption, plan.link, move);
  const cluster = clusters.get(encryption);
  assert(cluster !== undefined, `agents run with encryption ${encryption}`);
  return await move(cluster);
}

function withClusters(
  plan: HeadlinePlan,
  [first, ...rest]: readonly Encryption[],
  work: (clusters: Clusters) => Promise<void>,
): Promise<void> {
  if (first === undefined) return work(new Map());
  return withCluster(plan, first, null, (cluster) =>
    withClusters(plan, rest, (others) => work(new Map([...others, [first, cluster]]))),
  );
}

async function withCluster<T>(
  { qemu, workload }: HeadlinePlan,
  encryption: Encryption,
  link: HeadlinePlan['link'],
  work: (cluster: DemoCluster) => Promise<T>,
): Promise<T> {
  const stopping = new AbortController();
  const starting = startDemoCluster({
    settings: { qemu, link: { encryption, mode: workload.mode }, log: { level: 'error' } },
    ...(link && onTwoHosts({ a: link.addressA, b: link.hosts.addressB }, link.hosts.enterB)),
    signal: stopping.signal,
  });
  const stop = async (): Promise<void> => {
    stopping.abort();
    await (await starting.catch(() => null))?.stop();
  };
  return await cleanedUp(stop, async () => {
    const cluster = await starting;
    await linked(cluster);
    return await work(cluster);
  });
}

function report(message: HeadlineReport): void {
  process.send?.(message);
}

await serveLabProcess(runLab);
