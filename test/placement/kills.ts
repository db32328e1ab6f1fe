/**
 * Run by hand after a build: `node dist/test/placement/kills.js FIRST_SEED LAST_SEED`.
 *
 * Each seed evacuates a host, and meanwhile kills the planning agent and a destination's agent. The
 * seed picks the victims and the times. Guests are counted by asking their processes, never an
 * agent.
 */
import assert from 'node:assert/strict';
import { setTimeout as delay } from 'node:timers/promises';
import type { DemoCluster } from '../../src/lab/cluster.ts';
import { withCleanUp } from '../../src/lab/interruption.ts';
import type { Plan } from '../../src/ports/placement.ts';
import { seededRandomStream } from '../../src/util/seeded-stream.ts';
import { MemoryCensus } from '../integration/faults/memory-census.ts';
import { guestProcesses } from '../integration/faults/processes.ts';
import { clientOf, ready, startCluster } from '../util/cluster.ts';
import { anyError, until } from '../util/until.ts';

/** Retry on errors, because the queried agent may be restarting. */
const PATIENTLY = { withinMs: 300_000, everyMs: 50, retriesOn: anyError };

const VMS = ['vm1', 'vm2', 'vm3', 'vm4', 'vm5'];
const [first = 1, last = 20] = process.argv.slice(2).map(Number);
/**
 * A seed mostly waits for elections and plan timeouts, so two clusters run the seeds in parallel.
 */
const GROUPS = 2;
const seeds = Array.from({ length: last - first + 1 }, (_, at) => first + at);

const groups = await Promise.allSettled(seeds.slice(0, GROUPS).map(runGroup));
for (const group of groups) if (group.status === 'rejected') throw group.reason;

async function runGroup(): Promise<void> {
  const starting = startCluster({
    settings: { group: { electionMs: 500 }, link: { streams: 1 }, log: { level: 'error' } },
    settingsOf: (_, host) => (host === 'a' ? { migrations: { maxBandwidth: '2MiB/s' } } : {}),
  });
  const stop = async (): Promise<void> => (await starting).stop();
  await withCleanUp(stop, async () => {
    const cluster = await starting;
    const guest = { memoryBytes: 2 * 2 ** 20, dirtyBytesPerSec: 2 ** 16 };
    for (const vm of VMS) await clientOf(cluster, 'a').startGuest('memory', vm, guest);
    for (let seed = seeds.shift(); seed !== undefined; seed = seeds.shift()) {
      const story = await run(cluster, seed).catch((cause) => {
        throw new Error(`seed ${seed} failed`, { cause });
      });
      console.log(`seed ${seed}: ${story}`);
    }
  });
}

async function run(cluster: DemoCluster, seed: number): Promise<string> {
  const census = new MemoryCensus(cluster.directory);
  const chance = seededRandomStream(seed);
  const planner = chance.below(2) === 0 ? 'a' : 'c';
  const staysDown = chance.below(4) === 0;
  const client = clientOf(cluster, planner);
  const { id, stays } = await client.proposePlan({ type: 'evacuate', subject: 'a' });
  assert.deepEqual(stays, []);
  await client.runPlan(id);
  const kill = (host: string) => delay(chance.below(1_500)).then(() => cluster.crash(host));
  await Promise.all([planner, 'b'].map(kill));
  const seen = await copies(census);
  const left = seen.filter(({ node }) => node === 'a').length;
  const running = seen.filter(({ state }) => state === 'running').map(({ vm }) => vm);
  assert.equal(new Set(running).size, running.length, 'no VM runs twice');
  await Promise.all((staysDown ? [planner] : [planner, 'b']).map(cluster.restart));
  const plan = await until(
    async () => (await client.plans()).find((each) => each.id === id && each.state === 'ended'),
    `the end of plan ${id}`,
    PATIENTLY,
  );
  if (staysDown) await cluster.restart('b');
  await ready(cluster);
  await auditAndReturn(cluster, census, plan);
  const ends = plan.moves.map(({ to, problem }) => problem?.message ?? to).join(', ');
  return `with ${left} VMs left killed ${planner} and b${staysDown ? ', which stayed down' : ''}; the VMs went to ${ends}`;
}

async function auditAndReturn(
  cluster: DemoCluster,
  census: MemoryCensus,
  { moves: migrations }: Plan,
): Promise<void> {
  const settled = await until(
    async () => {
      const seen = await copies(census);
      const states = seen.map(({ vm, state }) => (state === 'running' ? vm : state));
      return states.sort().join() === VMS.join() ? seen : undefined;
    },
    'one running copy of each VM, and no other copy',
    PATIENTLY,
  ).catch(async () => assert.fail(`the copies are ${JSON.stringify(await copies(census))}`));
  for (const { vm, from, to, state, problem } of migrations) {
    const copy = settled.find((each) => each.vm === vm);
    assert.ok(
      copy && (state === 'moved' || problem !== null),
      `the plan says what became of ${vm}`,
    );
    assert.equal(copy.node, state === 'moved' ? to : from, `${vm}: ${problem?.message}`);
    assert.equal((await census.account(copy))?.invariantHeld, true);
    if (copy.node === from) continue;
    await until(
      () => clientOf(cluster, to).migrate(vm, { to: from }, () => {}),
      `the return of ${vm}`,
      PATIENTLY,
    );
  }
}

async function copies(census: MemoryCensus) {
  const seen = await census.take();
  const processes = [...guestProcesses('dwcp-guest')];
  return seen.map((copy) => {
    const args = processes.find(({ pid }) => pid === copy.pid)?.args ?? [];
    return { ...copy, vm: args[args.indexOf('--name') + 1] };
  });
}
