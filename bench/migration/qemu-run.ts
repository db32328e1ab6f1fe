/** One move of the saved VM: by our agents, or by QEMU itself. The same clocks for both. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import type { DemoCluster } from '../../src/cli/demo/cluster.ts';
import { TickWatch } from '../../src/cli/demo/tick-watch.ts';
import { commandLine, processesWith } from '../../src/hypervisors/qemu/find-process.ts';
import { assert } from '../../src/util/assert.ts';
import { clientOf, removeVm } from '../cluster.ts';
import { anonymousBytes } from '../endurance/growth.ts';
import { until } from '../until.ts';
import { prepareQemus, type QemuTuning, runs } from './qemu-alone.ts';
import type { VmContender } from './qemu-lab.ts';
import {
  type BenchVm,
  killVm,
  launchDestination,
  migrated,
  serialFolderOf,
  startVm,
} from './qemu-vm.ts';
import { queryMigration } from './query-migration.ts';

export interface VmMove {
  /**
   * The time from the command until the VM runs at its destination. For QEMU alone, the destination
   * QEMU was started before.
   */
  readonly totalMs: number;
  /**
   * Also includes starting the destination QEMU and ending the source, as dwcp's command always
   * does.
   */
  readonly wholeMs: number;
  /** Longest time between two counts of the guest, which come every 20 ms when nothing holds it up. */
  readonly downtimeMs: number;
  /** Source and destination together: agents, if any, and both QEMUs with the guest in them. */
  readonly cpuSecondsPerGb: number;
  readonly wireBytes: number;
  /** The most private memory that either agent had at a report of progress. 0 without agents. */
  readonly agentBytes: number;
}

export interface VmHosts {
  readonly addressB: string;
  readonly enterB: readonly string[];
  /** The rate of a shaped link, passed to QEMU as its manual advises. */
  readonly bytesPerSec?: number;
}

const DOWNTIME_LIMIT_MS = 300;
const SETTLE_MS = 500;
const TICKS_PER_SEC = 100;

interface RunOptions {
  readonly vm: BenchVm;
  readonly hosts: VmHosts;
  readonly folder: string;
  readonly name: string;
}

type QemuWay = Exclude<VmContender, { readonly type: 'agents' }>;

export async function moveByQemu(options: RunOptions, way: QemuWay): Promise<VmMove> {
  const { vm, hosts, folder, name } = options;
  const watch = new TickWatch([serialFolderOf(folder, name)]);
  const sharesRam = way.type === 'devices';
  const source = await startVm(vm, folder, name, sharesRam ? 'direct' : 'stream');
  try {
    const launchedAt = performance.now();
    const target = await launchDestination(
      vm,
      folder,
      name,
      sharesRam ? source.running : hosts.enterB,
    );
    try {
      const uri = await prepareQemus(source.qmp, target.qmp, tuningOf(way), {
        addressB: hosts.addressB,
        maxDowntimeMs: DOWNTIME_LIMIT_MS,
        bytesPerSec: hosts.bytesPerSec ?? 0,
      });
      const destinationMs = performance.now() - launchedAt;
      await settled(watch);
      const cpu = new CpuMeter([source.running.process.pid, target.running.process.pid]);
      const startedAt = performance.now();
      await source.qmp.ask('migrate', { uri });
      await migrated(source.qmp);
      await runs(target.qmp);
      const totalMs = performance.now() - startedAt;
      const cpuSeconds = cpu.seconds();
      const info = (await queryMigration(source.qmp)) as { ram?: { transferred?: number } };
      const wireBytes = info.ram?.transferred ?? 0;
      await killVm(source.running);
      const wholeMs = destinationMs + performance.now() - startedAt;
      return {
        totalMs,
        wholeMs,
        wireBytes,
        agentBytes: 0,
        ...(await arrived(watch)),
        ...perGb(cpuSeconds, wireBytes),
      };
    } finally {
      target.qmp.close();
      await killVm(target.running);
    }
  } finally {
    watch.close();
    source.qmp.close();
    await killVm(source.running);
  }
}

export async function moveByAgents(
  options: RunOptions,
  cluster: DemoCluster,
  { dataPath, verify }: Pick<VmContender & { readonly type: 'agents' }, 'dataPath' | 'verify'>,
): Promise<VmMove> {
  const { vm, folder, name } = options;
  const [a, b] = [clientOf(cluster, 'a'), clientOf(cluster, 'b')];
  const watch = new TickWatch([serialFolderOf(folder, name)]);
  const source = await startVm(vm, folder, name, dataPath);
  try {
    source.qmp.close(); // QEMU listens to one at a time, and from now on to the agent
    await a.startGuest('qemu', name, { qmpPath: source.running.qmpPath });
    await settled(watch);
    const agents = agentPids(cluster);
    const cpu = new CpuMeter([...agents, source.running.process.pid]);
    let agentBytes = 0;
    const startedAt = performance.now();
    const move = { to: 'b', verify, maxDowntimeMs: DOWNTIME_LIMIT_MS };
    const receipt = await a.migrate(name, move, () => {
      cpu.sample();
      agentBytes = Math.max(agentBytes, ...agents.map(anonymousBytes));
    });
    const totalMs = performance.now() - startedAt;
    const qemus = processesWith(serialArgument(folder, name));
    cpu.join(qemus);
    const cpuSeconds = cpu.seconds();
    assert(
      receipt.memory === dataPath,
      `the migration used the planned data path: ${receipt.memoryReason}`,
    );
    assert(receipt.verified === (verify === 'off' ? null : true), 'the memory arrived');
    const moved = await arrived(watch);
    const guest = (await b.guests()).find((each) => each.name === name);
    assert(guest?.state === 'running', `"${name}" runs on b`);
    for (const pid of qemus) process.kill(pid, 'SIGKILL');
    await removeVm(cluster, name);
    const { wireBytes } = receipt;
    return {
      totalMs,
      wholeMs: totalMs,
      wireBytes,
      agentBytes,
      ...moved,
      ...perGb(cpuSeconds, wireBytes),
    };
  } finally {
    watch.close();
    await killVm(source.running);
  }
}

/** An argument that only the two QEMUs of this run have on their command lines. */
function serialArgument(folder: string, name: string): string {
  const path = join(serialFolderOf(folder, name), 'qemu-guests', 'vm', 'serial');
  return `file,id=serial0,path=${path},append=on`;
}

function tuningOf(way: QemuWay): QemuTuning {
  if (way.type === 'devices') return { capabilities: ['x-ignore-shared'] };
  if (way.channels === 0) return { capabilities: [] };
  return { capabilities: ['multifd'], parameters: { 'multifd-channels': way.channels } };
}

async function settled(watch: TickWatch): Promise<void> {
  await watch.ready();
  await delay(SETTLE_MS);
  watch.reset();
}

/** Checks that the guest keeps counting at the destination, with its memory intact. */
async function arrived(watch: TickWatch): Promise<{ readonly downtimeMs: number }> {
  const before = watch.report().operations;
  await until(async () => watch.report().operations > before + 5, 'the guest counts on');
  const { longestGapMs, invariantHeld } = watch.report();
  assert(invariantHeld, `the guest's memory and counts are whole: ${watch.fault}`);
  return { downtimeMs: longestGapMs };
}

function perGb(cpuSeconds: number, wireBytes: number): { readonly cpuSecondsPerGb: number } {
  return { cpuSecondsPerGb: cpuSeconds / (wireBytes / 1e9) };
}

function agentPids(cluster: DemoCluster): number[] {
  return ['a', 'b'].flatMap((node) => [
    ...processesWith(join(cluster.directory, `${node}.yaml`)).filter((pid) =>
      commandLine(pid).includes('agent'),
    ),
  ]);
}

/** CPU time of processes that may end meanwhile: the last that was seen of each counts. */
class CpuMeter {
  readonly #start = new Map<number, number>();
  readonly #latest = new Map<number, number>();

  constructor(pids: readonly number[]) {
    this.sample(pids);
    for (const [pid, seconds] of this.#latest) this.#start.set(pid, seconds);
  }

  /** Adds processes that started during the measurement, so all their CPU time counts. */
  join(pids: readonly number[]): void {
    for (const pid of pids) if (!this.#start.has(pid)) this.#start.set(pid, 0);
  }

  sample(pids: Iterable<number> = this.#start.keys()): void {
    for (const pid of pids) {
      const seconds = cpuSecondsOf(pid);
      if (seconds !== null) this.#latest.set(pid, seconds);
    }
  }

  seconds(): number {
    this.sample();
    let total = 0;
    for (const [pid, start] of this.#start) total += (this.#latest.get(pid) ?? start) - start;
    return total;
  }
}

function cpuSecondsOf(pid: number): number | null {
  try {
    const text = readFileSync(`/proc/${pid}/stat`, 'utf8');
    const fields = text.slice(text.lastIndexOf(')') + 2).split(' ');
    return (Number(fields[11]) + Number(fields[12])) / TICKS_PER_SEC;
  } catch {
    return null;
  }
}
