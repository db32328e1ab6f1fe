/** `eachVm` under drawn faults, judged by when the VMs really executed. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import type { ClusterRun } from '../../../sim/embedder/cluster-run.ts';
import { clusterScenario } from '../../../sim/embedder/scenario.ts';
import { inOwnTask } from '../../../sim/world/promises.ts';
import { simulate } from '../../../sim/world/simulate.ts';
import type { DwcpNode } from '../../../src/api/node.ts';
import { expectCoded } from './agents.ts';

const SEEDS = Number(process.env['DWCP_TEST_SEEDS'] ?? 10);
const VMS = ['x', 'y'];

/** A route outlives its agent, as a kernel's does. */
interface Route {
  readonly host: string;
  readonly vm: string;
  readonly fromUs: number;
  toUs: number;
}

async function runSeed(seed: number): Promise<{ arrivals: number; refusals: number }> {
  const routes: Route[] = [];
  const runs = new WeakMap<DwcpNode, Set<string>>();
  let cluster: ClusterRun | undefined;
  let refusals = 0;
  const nowUs = (): number => cluster?.agents.world.nowUs ?? 0;
  const remove = (host: string, vm: string): void => {
    for (const route of routes)
      if (route.host === host && route.vm === vm) route.toUs = Math.min(route.toUs, nowUs());
  };
  const scenario = clusterScenario({
    hosts: 3,
    guests: { 'host-0': VMS },
    onRun: (run) => {
      cluster = run;
      routes.push(...VMS.map((vm) => ({ host: 'host-0', vm, fromUs: 0, toUs: Infinity })));
    },
    agent: async (node) => {
      const running = new Set<string>();
      runs.set(node, running);
      node.eachVm({
        prepare: async ({ vm, signal }) => {
          signal.addEventListener('abort', () => remove(node.id, vm));
          await sleep(200 * Math.random(), null, { signal });
          if (Math.random() < 0.2) throw new Error(`refusal ${++refusals}`);
          routes.push({ host: node.id, vm, fromUs: nowUs(), toUs: Infinity });
        },
        run: ({ vm, signal }) => {
          assert.ok(!running.has(vm), `${vm} has two stays`);
          running.add(vm);
          signal.addEventListener('abort', () => {
            running.delete(vm);
            if (signal.reason.code !== 'ERR_DWCP_CLOSED') remove(node.id, vm);
          });
        },
      });
      for (let round = 0; round < 12; round += 1) {
        await sleep(400 * Math.random());
        const to = `host-${Math.floor(3 * Math.random())}`;
        for (const { name } of node.guests()) node.migrate(name, { to }).done.catch(expectCoded);
      }
    },
    settled: (nodes) =>
      nodes.every((node) => {
        const here = node.guests().filter(({ state }) => state === 'running');
        return (
          String(here.map(({ name }) => name).sort()) === String([...(runs.get(node) ?? [])].sort())
        );
      }),
  });
  const { violation } = await inOwnTask(() => simulate(scenario, { seed }));
  assert.equal(violation, null, `seed ${seed}`);
  const { intervals = [] } = cluster?.agents.log ?? {};
  for (const { host, vm, fromUs, toUs } of intervals) {
    const covers = (route: Route): boolean =>
      route.host === host &&
      route.vm === vm &&
      route.fromUs <= fromUs &&
      route.toUs >= (toUs ?? Infinity);
    assert.ok(
      routes.some(covers),
      `seed ${seed}: ${vm} ran on ${host} from ${fromUs} to ${toUs} without its route`,
    );
  }
  return {
    arrivals: new Set(intervals.map(({ instance }) => instance)).size - VMS.length,
    refusals,
  };
}

test("under faults, a VM runs on a host only after eachVm's prepare handler finishes and until its work is undone", async (context) => {
  const total = { arrivals: 0, refusals: 0 };
  for (let seed = 1; seed <= SEEDS; seed += 1) {
    const { arrivals, refusals } = await runSeed(seed);
    total.arrivals += arrivals;
    total.refusals += refusals;
  }
  context.diagnostic(JSON.stringify(total));
  assert.ok(total.arrivals > SEEDS && total.refusals > 0, JSON.stringify(total));
});
