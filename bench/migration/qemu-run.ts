/** One migration of a saved VM, by dwcp's agents or by QEMU itself, with the same clocks for both. */
import { setTimeout as delay } from 'node:timers/promises';
import type {
  MigrateOptions,
  MigrationPhase,
  MigrationProgress,
  MigrationReceipt,
} from '../../src/api.ts';
import type { DemoCluster } from '../../src/lab/cluster.ts';
import { freePort } from '../../src/lab/free-ports.ts';
import type { MemoryPath } from '../../src/ports/hypervisor.ts';
import { DEFAULT_HOLD_INTERVAL_MS } from '../../src/ports/migration.ts';
import { assert } from '../../src/util/assert.ts';
import { DwcpError } from '../../src/util/errors.ts';
import { clientOf, removeVm } from '../cluster.ts';
import type { GuestObserver } from './guest-observer.ts';
import { type CpuTimes, type HostLoads, ProcessMeter } from './process-meter.ts';
import { listen, type QemuTuning, tuneSource } from './qemu-alone.ts';
import {
  type BenchVm,
  findQemu,
  killVm,
  launchDestination,
  migrated,
  startVm,
  type VmHandle,
} from './qemu-vm.ts';
import { FirstPageWatch, type Timeline } from './timeline.ts';

export interface VmMigration {
  /** The time until the VM runs at its destination, including the start of the destination QEMU. */
  readonly runningMs: number;
  /** Also includes ending the source, and for dwcp the comparison of memory, if there is one. */
  readonly wholeMs: number;
  readonly downtimeMs: number;
  readonly wireBytes: number;
  /** The processor time during `runningMs`. */
  readonly cpuMs: CpuTimes;
  /** The most private memory that either agent had. 0 without agents. */
  readonly agentBytes: number;
  readonly memoryBytes: number;
  readonly timeline: Timeline;
  /** During `runningMs`. */
  readonly loads: HostLoads;
  /** What dwcp's source and destination read from the VM's shared disks. */
  readonly indexedBytes: number;
  readonly referencedBytes: number;
}

export interface VmHosts {
  readonly addressB: string;
  readonly enterB: readonly string[];
  /** The rate of a shaped link, passed to QEMU as its manual advises. */
  readonly bytesPerSec?: number;
  /** The bandwidth limit that the migration is given, in bytes per second. */
  readonly maxBandwidth?: number;
}

export interface VmRun {
  readonly vm: BenchVm;
  readonly hosts: VmHosts;
  readonly directory: string;
  readonly name: string;
  readonly maxDowntimeMs: number;
  readonly createObserver: () => GuestObserver;
}

export interface AgentsWay extends Pick<MigrateOptions, 'disks'> {
  /** The path that the migration must take. */
  readonly dataPath: MemoryPath['dataPath'];
  /** Makes the copy and holds it before the clock starts, which then times only the cutover. */
  readonly isHeld?: boolean;
}

/** dwcp's default, and QEMU's. */
export const DOWNTIME_LIMIT_MS = 300;
const MIGRATION_TIMEOUT_MS = 1_200_000;
/** `query-migrate` takes QEMU's global lock, so frequent polls would slow the peer down. */
const POLL_MS = 250;
/** Long enough for paced rounds to replace the first, large ones. */
const HOLD_DURATION_MS = 2_000;

export async function migrateWithQemu(run: VmRun, tuning: QemuTuning): Promise<VmMigration> {
  const { vm, hosts, directory, name, maxDowntimeMs } = run;
  return await withSource(run, 'stream', async (source, observer) => {
    const uri = `tcp:${hosts.addressB}:${await freePort()}`;
    await tuneSource(source.qmp, tuning, { bytesPerSec: 0, ...hosts, maxDowntimeMs });
    await observer.before();
    const meter = new ProcessMeter({ sourceQemu: source.running.process.pid });
    const firstPage = new FirstPageWatch();
    let target: VmHandle | null = null;
    try {
      const startedAt = performance.now();
      target = await launchDestination(vm, directory, name, hosts.enterB);
      meter.join('destinationQemu', target.running.process.pid);
      await listen(target.qmp, tuning, uri);
      firstPage.expect();
      await source.qmp.ask('migrate', { uri });
      const resumed = target.resumed.then((atMs) => ({
        atMs,
        cpuMs: meter.cpuMs(),
        loads: meter.hostLoads(),
      }));
      const { ram } = await migrated(source.qmp, {
        withinMs: MIGRATION_TIMEOUT_MS,
        slowPolling: { everyMs: POLL_MS, until: resumed },
      });
      const { atMs, cpuMs, loads } = await resumed;
      await killVm(source.running);
      const [runningMs, wholeMs] = [atMs - startedAt, performance.now() - startedAt];
      const times = {
        runningMs,
        wholeMs,
        timeline: firstPage.timeline(runningMs, atMs - source.pausedAtMs(), wholeMs),
        loads,
        cpuMs,
      };
      const seen = await observer.after();
      if (seen.fault !== null)
        throw new DwcpError('ERR_DWCP_GUEST_FAILED', `QEMU damaged the guest: ${seen.fault}`);
      const bytes = { wireBytes: ram?.transferred ?? 0, memoryBytes: vm.memoryBytes };
      return {
        ...times,
        downtimeMs: seen.downtimeMs,
        ...bytes,
        agentBytes: 0,
        indexedBytes: 0,
        referencedBytes: 0,
      };
    } finally {
      firstPage.close();
      meter.close();
      target?.qmp.close();
      if (target !== null) await killVm(target.running);
    }
  });
}

export async function migrateWithAgents(
  run: VmRun,
  cluster: DemoCluster,
  way: AgentsWay,
): Promise<VmMigration> {
  return await withSource(run, way.dataPath, async (source, observer) => {
    source.qmp.close(); // QEMU listens to one at a time, and from now on to the agent
    const adopted = { qmpPath: source.running.qmpPath, sharedDisks: run.vm.sharedDisks ?? [] };
    await clientOf(cluster, 'a').startGuest('qemu', run.name, adopted);
    try {
      const command = await commandOf(run, cluster, way);
      await observer.before();
      const { receipt, ...times } = await timed(command, run, cluster, source);
      checkReceipt(receipt, way);
      const seen = await observer.after();
      assert(seen.fault === null, `the guest is what it was: ${seen.fault}`);
      const guest = (await clientOf(cluster, 'b').guests()).find((each) => each.name === run.name);
      assert(guest?.state === 'running', `"${run.name}" runs on b`);
      const { wireBytes, indexedBytes, referencedBytes } = receipt;
      const bytes = { wireBytes, indexedBytes, referencedBytes, memoryBytes: run.vm.memoryBytes };
      return { ...times, downtimeMs: seen.downtimeMs, ...bytes };
    } finally {
      await removeVm(cluster, run.name);
    }
  });
}

type Command = (onProgress: (progress: MigrationProgress) => void) => Promise<MigrationReceipt>;

async function commandOf(run: VmRun, cluster: DemoCluster, way: AgentsWay): Promise<Command> {
  const { dataPath: _, isHeld, ...asked } = way;
  const { maxBandwidth } = run.hosts;
  const options = {
    ...asked,
    to: 'b',
    maxDowntimeMs: run.maxDowntimeMs,
    ...(maxBandwidth && { maxBandwidth }),
  };
  const client = clientOf(cluster, 'a');
  if (!isHeld) return (onProgress) => client.migrate(run.name, options, onProgress);
  const { migrationId } = await client.hold(run.name, options, () => {});
  // An operator's command can come at any moment between two paced rounds.
  await delay(HOLD_DURATION_MS + Math.random() * 2 * DEFAULT_HOLD_INTERVAL_MS);
  return (onProgress) => client.cutover(migrationId, onProgress);
}

type Timed = Omit<
  VmMigration,
  'downtimeMs' | `${'wire' | 'indexed' | 'referenced' | 'memory'}Bytes`
> & {
  readonly receipt: MigrationReceipt;
};

/**
 * The VM counts as running once the source agent has heard so and told its client. QEMU's own
 * migration is spared those two hops, because its destination is watched directly.
 */
async function timed(
  command: Command,
  run: VmRun,
  cluster: DemoCluster,
  source: VmHandle,
): Promise<Timed> {
  const sourceQemu = source.running.process.pid;
  const findDestination = (): number | undefined => findQemu(run.directory, run.name, sourceQemu);
  const meter = new ProcessMeter({
    sourceAgent: cluster.pid('a'),
    destinationAgent: cluster.pid('b'),
    sourceQemu,
    destinationQemu: findDestination(),
  });
  const firstPage = new FirstPageWatch();
  const startedAt = performance.now();
  const arrive = (): Pick<VmMigration, 'runningMs' | 'cpuMs' | 'loads'> => {
    const runningMs = performance.now() - startedAt;
    const pid = findDestination();
    if (pid !== undefined) meter.join('destinationQemu', pid);
    return { runningMs, cpuMs: meter.cpuMs(), loads: meter.hostLoads() };
  };
  let arrival: ReturnType<typeof arrive> | undefined;
  let previous: MigrationPhase = 'preflight';
  try {
    const receipt = await command(({ phase }) => {
      // A comparison before the commit is also called `verifying`, but the VM is paused then.
      if (phase === 'verifying' && previous === 'committing') arrival ??= arrive();
      if (phase !== 'preflight') firstPage.expect();
      previous = phase;
    });
    arrival ??= arrive();
    const wholeMs = performance.now() - startedAt;
    const timeline = firstPage.timeline(arrival.runningMs, receipt.stoppedMs, wholeMs);
    return { ...arrival, wholeMs, timeline, agentBytes: meter.agentBytes, receipt };
  } finally {
    firstPage.close();
    meter.close();
  }
}

function checkReceipt(receipt: MigrationReceipt, { dataPath }: AgentsWay): void {
  const { memory, memoryReason, verified, differentPages, unverifiedReason } = receipt;
  assert(memory === dataPath, `the migration used the planned data path: ${memoryReason}`);
  assert(
    verified === true,
    `the memory arrived: ${unverifiedReason ?? `${differentPages} pages differ`}`,
  );
}

async function withSource<Result>(
  { vm, directory, name, createObserver: watch }: VmRun,
  dataPath: MemoryPath['dataPath'],
  work: (source: VmHandle, observer: GuestObserver) => Promise<Result>,
): Promise<Result> {
  const observer = watch();
  let source: VmHandle | null = null;
  try {
    source = await startVm(vm, directory, name, dataPath);
    return await work(source, observer);
  } finally {
    observer.close();
    source?.qmp.close();
    if (source !== null) await killVm(source.running);
  }
}
