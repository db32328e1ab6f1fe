/** One host with many running VMs, each with a shared disk: what they cost while idle, and a drain. */
import { truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { assert } from '../../src/util/assert.ts';
import type { BenchResult } from '../document.ts';
import { cpuSecondsOf } from '../fleet/agents.ts';
import { sideResult } from '../harness.ts';
import { atMost, median } from '../statistics.ts';
import { until } from '../until.ts';
import { Hosts, withAgentLoad } from './hosts.ts';
import { GIB, type SizeLab } from './sparse-vm.ts';

const HLT = 0xf4;
const FIRMWARE_BYTES = 64 * 1024;
const IDLE_PERCENT_MAX = 5;
const EMPTY_PERCENT_MAX = 1;
const IDLE_SAMPLES = 3;
const DRAINED = { withinMs: 1_200_000, everyMs: 500 };

export function measureManyVms(
  lab: SizeLab,
  count: number,
  idleMs: number,
): Promise<BenchResult[]> {
  return Hosts.run(lab.qemu, async (hosts) => {
    const empty = await idle(hosts, idleMs, 'no VMs', EMPTY_PERCENT_MAX);
    const endWatch = await hosts.watch();
    await startVms(hosts, count);
    const starting = await endWatch();
    lab.onProgress(`${count} VMs run`);
    const crowded = await idle(hosts, idleMs, `${count} VMs`, IDLE_PERCENT_MAX);
    const endDrainWatch = await hosts.watch();
    const drainMs = await drain(hosts);
    const strains = [starting, await endDrainWatch()];
    const arrived = (await hosts.b.guests()).filter(({ state }) => state === 'running');
    lab.onProgress(`${arrived.length} VMs drained in ${Math.round(drainMs)} ms`);
    const drained = sideResult(`vms: ${count} VMs: a drain`, 'ms', false, [drainMs]);
    return [
      empty,
      crowded,
      withAgentLoad(drained, strains, atMost('VMs left', 0, count - arrived.length)),
    ];
  });
}

async function startVms({ a, cluster }: Hosts, count: number): Promise<void> {
  const firmware = join(cluster.directory, 'halt.bin');
  writeFileSync(firmware, Buffer.alloc(FIRMWARE_BYTES, HLT));
  for (let at = 0; at < count; at += 1) {
    const image = join(cluster.directory, `${at}.raw`);
    writeFileSync(image, '');
    truncateSync(image, GIB);
    const args = [
      ...['-machine', 'q35', '-accel', 'tcg,tb-size=8', '-m', '16M', '-nodefaults'],
      ...['-display', 'none', '-bios', firmware, '-drive', `file=${image},format=raw,if=virtio`],
    ];
    await a.startGuest('qemu', `vm${at}`, { args, sharedDisks: [image] });
  }
}

/** The processor time of the first host's agent. It first gets two periods to come to rest. */
async function idle(
  { cluster }: Hosts,
  periodMs: number,
  what: string,
  percentMax: number,
): Promise<BenchResult> {
  await delay(2 * periodMs);
  const percents: number[] = [];
  while (percents.length < IDLE_SAMPLES) {
    const [beforeS, startedAt] = [cpuSecondsOf(cluster.pid('a')), performance.now()];
    await delay(periodMs);
    const usedMs = 1000 * (cpuSecondsOf(cluster.pid('a')) - beforeS);
    percents.push((100 * usedMs) / (performance.now() - startedAt));
  }
  const result = sideResult(`vms: ${what}: an idle agent`, '% of a core', false, percents);
  return { ...result, targets: [atMost('% of a core', percentMax, median(percents))] };
}

async function drain({ a }: Hosts): Promise<number> {
  const startedAt = performance.now();
  await a.setDrained('a', true);
  const { id, stays } = await a.proposePlan({ type: 'evacuate', subject: 'a' });
  assert(stays.length === 0, 'the plan moves every VM');
  await a.runPlan(id);
  const hasEnded = async (): Promise<boolean> =>
    (await a.plans()).some((plan) => plan.id === id && plan.state === 'ended');
  await until(hasEnded, 'the end of the drain', DRAINED);
  return performance.now() - startedAt;
}
