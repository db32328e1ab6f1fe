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
import { assert } from '../../src/util/assert.ts';
import { DwcpError } from '../../src/util/errors.ts';
import { clientOf, removeVm } from '../cluster.ts';
import type { GuestObservation, GuestObserver } from './guest-observer.ts';
import { type CpuTimes, type HostLoads, ProcessMeter } from './process-meter.ts';
import { listen, type QemuTuning, tuneSource } from './qemu-alone.ts';
import { finishMirror, startMirror, withEmptyDisk } from './qemu-mirror.ts';
import {
  type BenchVm,
  findQemu,
  killVm,
  launchDestination,
  migrated,
  startVm,
  type VmHandle,
} from './qemu-vm.ts';
import { FirstPageWatch, sentBytes, type Timeline } from './timeline.ts';

export interface VmMigration extends Omit<GuestObservation, 'fault'> {
  /**
   * The time until the VM runs at its destination and has all its memory there, including the start
   * of the destination QEMU.
   */
  readonly runningMs: number;
  /** Also includes ending the source, and for dwcp the comparison of memory, if there is one. */
  readonly wholeMs: number;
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
  /** How long dwcp throttled the VM, and by how much on average. */
  readonly throttle: { readonly ms: number; readonly percent: number } | null;
}

export interface VmHosts {
  readonly addressB: string;
  readonly enterB: readonly string[];
  /** The rate of a shaped link, passed to QEMU as its manual advises. */
  readonly bytesPerSec?: number;
}

export interface VmRun {
  readonly vm: BenchVm;
  readonly hosts: VmHosts;
  readonly directory: string;
  readonly name: string;
  readonly maxDowntimeMs: number;
  readonly createObserver: () => GuestObserver;
  /** Called as each of dwcp's rounds begins. */
  readonly onRound?: (progress: MigrationProgress, afterMs: number) => void;
}

export interface AgentsWay extends Pick<MigrateOptions, 'disks'> {
  /** The path that the migration must take. */
  readonly dataPath: MemoryPath['dataPath'];
}

/** dwcp's default, and QEMU's. */
export const DOWNTIME_LIMIT_MS = 300;
export const MIGRATION_TIMEOUT_MS = 1_200_000;
/** `query-migrate` takes QEMU's global lock, so frequent polls would slow the peer down. */
const POLL_MS = 250;
const WITHOUT_AGENTS = { agentBytes: 0, indexedBytes: 0, referencedBytes: 0, throttle: null };

/** Resolves with null if the migration takes longer than `withinMs`. */
export async function migrateWithQemu(
  run: VmRun,
  tuning: QemuTuning,
  withinMs: number = MIGRATION_TIMEOUT_MS,
): Promise<VmMigration | null> {
  const { vm, hosts, directory, name, maxDowntimeMs } = run;
  return await withSource(run, 'stream', async (source, observer) => {
    await tuneSource(source.qmp, tuning, { bytesPerSec: 0, ...hosts, maxDowntimeMs });
    await observer.before();
    const meter = new ProcessMeter({ sourceQemu: source.running.process.pid });
    const firstPage = new FirstPageWatch();
    let target: VmHandle | null = null;
    try {
      const startedAt = performance.now();
      target = await launchDestination(await withEmptyDisk(vm), directory, name, hosts.enterB);
      meter.join('destinationQemu', target.running.process.pid);
      const arrival = await Promise.race([
        transfer(run, tuning, source, target, meter, firstPage),
        delay(withinMs, null, { ref: false }),
      ]);
      if (arrival === null) return null;
      await killVm(source.running);
      const { atMs, ...costs } = arrival;
      const [runningMs, wholeMs] = [atMs - startedAt, performance.now() - startedAt];
      const pauseMs = (await target.resumed) - (await source.paused);
      const timeline = firstPage.timeline(runningMs, pauseMs, wholeMs);
      const { fault, ...seen } = await observer.after();
      if (fault !== null)
        throw new DwcpError('ERR_DWCP_GUEST_FAILED', `QEMU damaged the guest: ${fault}`);
      const times = { runningMs, wholeMs, timeline };
      return { ...times, ...costs, ...seen, ...WITHOUT_AGENTS, memoryBytes: vm.memoryBytes };
    } finally {
      firstPage.close();
      meter.close();
      target?.qmp.close();
      if (target !== null) await killVm(target.running);
    }
  });
}

async function transfer(
  { vm, hosts }: VmRun,
  tuning: QemuTuning,
  source: VmHandle,
  target: VmHandle,
  meter: ProcessMeter,
  firstPage: FirstPageWatch,
): Promise<Pick<VmMigration, 'cpuMs' | 'loads' | 'wireBytes'> & { readonly atMs: number }> {
  const uri = `tcp:${hosts.addressB}:${await freePort()}`;
  const isMirrored = vm.localDisk !== undefined;
  const isPostcopy = tuning.capabilities.includes('postcopy-ram');
  const arrive = (atMs: number) => ({ atMs, cpuMs: meter.cpuMs(), loads: meter.hostLoads() });
  const sentBefore = sentBytes();
  await listen(target.qmp, tuning, uri);
  firstPage.expect();
  if (isMirrored) await startMirror(source.qmp, target.qmp, hosts.addressB);
  await source.qmp.ask('migrate', { uri });
  if (isPostcopy) await source.qmp.ask('migrate-start-postcopy');
  const resumed = target.resumed.then(arrive);
  const slowPolling = { everyMs: POLL_MS, until: resumed };
  const [{ ram }] = await Promise.all([
    migrated(source.qmp, { withinMs: Infinity, slowPolling }),
    isMirrored && source.paused.then(() => finishMirror(source.qmp, target.qmp)),
  ]);
  // QEMU does not count what a mirror sends.
  const wireBytes = isMirrored ? sentBytes() - sentBefore : (ram?.transferred ?? 0);
  return { ...(isPostcopy ? arrive(performance.now()) : await resumed), wireBytes };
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
      await observer.before();
      const { receipt, ...times } = await timed(run, cluster, way, source);
      checkReceipt(receipt, way);
      const { fault, ...seen } = await observer.after();
      assert(fault === null, `the guest is what it was: ${fault}`);
      const guest = (await clientOf(cluster, 'b').guests()).find((each) => each.name === run.name);
      assert(guest?.state === 'running', `"${run.name}" runs on b`);
      const { wireBytes, indexedBytes, referencedBytes, throttledMs } = receipt;
      const throttle =
        throttledMs > 0 ? { ms: throttledMs, percent: receipt.throttledPercent } : null;
      const bytes = { wireBytes, indexedBytes, referencedBytes, memoryBytes: run.vm.memoryBytes };
      return { ...times, ...seen, ...bytes, throttle };
    } finally {
      await removeVm(cluster, run.name);
    }
  });
}

type Timed = Omit<
  VmMigration,
  'downtimeMs' | 'throttle' | `${'wire' | 'indexed' | 'referenced' | 'memory'}Bytes`
> & {
  readonly receipt: MigrationReceipt;
};

/**
 * The VM counts as running once the source agent has heard so and told its client. QEMU's own
 * migration is spared those two hops, because its destination is watched directly.
 */
async function timed(
  run: VmRun,
  cluster: DemoCluster,
  { dataPath: _, ...asked }: AgentsWay,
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
  let round = 0;
  try {
    const options = { ...asked, to: 'b', maxDowntimeMs: run.maxDowntimeMs };
    const receipt = await clientOf(cluster, 'a').migrate(run.name, options, (progress) => {
      const { phase } = progress;
      if (progress.round > round) run.onRound?.(progress, performance.now() - startedAt);
      round = progress.round;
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
