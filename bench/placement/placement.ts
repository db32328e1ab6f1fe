/**
 * Runs the placement solver on Google's machine reassignment instances (`DWCP_DATA`, or `--set
 * instances=FOLDER`), against first-fit, best-fit and, where feasible, an optimum proved by
 * HiGHS. Also times a plan for a large cluster.
 */
import { join } from 'node:path';
import { NO_RULES } from '../../src/ports/placement.ts';
import { type Cluster, EMPTY_HOST, EMPTY_VM } from '../../src/protocols/placement/cluster.ts';
import { PlacementEvaluator } from '../../src/protocols/placement/evaluator.ts';
import { formatLinearProgram } from '../../src/protocols/placement/exact/linear-model.ts';
import { plan } from '../../src/protocols/placement/planning.ts';
import type { PlacementModel } from '../../src/protocols/placement/problem.ts';
import { LocalSearch } from '../../src/protocols/placement/search.ts';
import { solveWithHighs } from '../../src/system/highs.ts';
import { assert } from '../../src/util/assert.ts';
import { seededRandomStream } from '../../src/util/seeded-stream.ts';
import type { Bench, BenchDocument, BenchResult, BenchRunOptions } from '../document.ts';
import { benchDocument, sideResult } from '../harness.ts';
import { resolveSettings } from '../settings.ts';
import { atMost, pairwise, summarize } from '../statistics.ts';
import { type Reassignment, readReassignments } from './reassignment.ts';

export const placementBench: Bench = {
  name: 'placement',
  describe:
    'where VMs go: costs beside first-fit, best-fit and proofs, and plans for large clusters',
  takesSettings: true,
  run,
};

/** With more VMs, HiGHS cannot prove an optimum in reasonable time. */
const PROOF_VMS_MAX = 200;
const PROOF_SECONDS = 300;
const STEPS = 10_000;

async function run({ quick, settings, onProgress }: BenchRunOptions): Promise<BenchDocument> {
  const data = process.env['DWCP_DATA'];
  const defaults = {
    instances: data === undefined ? '' : join(data, 'reassignment'),
    seconds: quick ? '0.2' : '10',
  };
  const { instances, seconds } = resolveSettings(defaults, settings);
  const results: BenchResult[] = [];
  if (instances === '') onProgress('no DWCP_DATA and no --set instances=FOLDER: no instances');
  for (const each of instances === '' ? [] : readReassignments(instances)) {
    onProgress(`${each.name}: ${each.problem.vms.length} VMs, ${each.problem.hosts.length} hosts`);
    results.push(await measureInstance(each, Number(seconds), quick ? 1 : 3));
  }
  results.push(...(quick ? largeGroup(50, 500, 1) : largeGroup(1_000, 10_000, 3)));
  return benchDocument('placement', results);
}

async function measureInstance(
  { name, problem, initialCost, lowerBound }: Reassignment,
  seconds: number,
  repetitions: number,
): Promise<BenchResult> {
  const begun = new PlacementEvaluator(problem);
  assert(begun.violationCount === 0, 'an instance begins legal');
  assert(initialCost === null || begun.cost === initialCost, 'its cost is as published');
  const costs = Array.from({ length: repetitions }, (_, at) =>
    localSearchCost(problem, at + 1, seconds),
  );
  const peers = [
    pairwise(
      'first-fit',
      costs,
      costs.map(() => greedyFitCost(problem, 'first')),
    ),
    pairwise(
      'best-fit',
      costs,
      costs.map(() => greedyFitCost(problem, 'best')),
    ),
  ];
  if (problem.vms.length <= PROOF_VMS_MAX) {
    const proof = await solveWithHighs(formatLinearProgram(problem), PROOF_SECONDS);
    if (proof?.isProven) {
      peers.push(
        pairwise(
          'proven least cost, HiGHS',
          costs,
          costs.map(() => Math.round(proof.cost)),
        ),
      );
    }
  }
  const ours = summarize(costs);
  const bound = lowerBound ?? 0;
  const above =
    bound === 0 ? [] : [atMost('above the bound, %', 0.1, (ours.median / bound - 1) * 100)];
  return {
    case: `${name}: cost after ${seconds} s`,
    unit: 'cost',
    higherIsBetter: false,
    ours,
    peers,
    targets: [...above, atMost('cost beside that of the start', 1, ours.max / begun.cost)],
    floor: bound === 0 ? null : { name: 'published lower bound', value: bound },
  };
}

function localSearchCost(problem: PlacementModel, seed: number, seconds: number): number {
  const evaluator = new PlacementEvaluator(problem);
  const search = new LocalSearch(evaluator, seededRandomStream(seed));
  const endMs = performance.now() + seconds * 1000;
  while (performance.now() < endMs) search.run(STEPS);
  assert(evaluator.violationCount === 0, 'a search keeps to the rules');
  return evaluator.cost;
}

/** Moves each VM once, largest first: to the first host that costs less, or to the cheapest host. */
function greedyFitCost(problem: PlacementModel, which: 'first' | 'best'): number {
  const evaluator = new PlacementEvaluator(problem);
  const size = (vm: number): number => problem.vms[vm]?.needs[0] ?? 0;
  for (const vm of [...problem.vms.keys()].sort((a, b) => size(b) - size(a))) {
    const here = evaluator.hostOf(vm);
    let [best, least] = [here, evaluator.cost];
    for (const host of problem.hosts.keys()) {
      if (which === 'first' && best !== here) break;
      if (host === here || !evaluator.mayFit(vm, host)) continue;
      evaluator.move(vm, host);
      if (evaluator.violationCount === 0 && evaluator.cost < least)
        [best, least] = [host, evaluator.cost];
      evaluator.move(vm, here);
    }
    evaluator.move(vm, best);
  }
  return evaluator.cost;
}

/**
 * Times plans for a synthetic cluster in which one VM per host has an anti-affinity rule, and one
 * host in ten is nearly full.
 */
function largeGroup(
  hostCount: number,
  vmCount: number,
  repetitions: number,
): readonly BenchResult[] {
  const chance = seededRandomStream(18);
  const gib = 2 ** 30;
  const rules = new Map<string, typeof NO_RULES>();
  const hosts = Array.from({ length: hostCount }, (_, host) => {
    const count = vmCount / hostCount;
    const vms = Array.from({ length: count }, (__, at) => {
      const name = `vm${host * count + at}`;
      const group = `g${(host * count + at) % (vmCount / 10)}`;
      const ties = [{ type: 'apart', group, zone: 'host', count: 1 }] as const;
      if (at === 0) rules.set(name, { ...NO_RULES, ties });
      return { ...EMPTY_VM, name, memoryBytes: (1 + chance.below(8)) * gib };
    });
    const taken = vms.reduce((sum, { memoryBytes }) => sum + memoryBytes, 0);
    const memoryBytes = host % 10 === 0 ? taken + gib : taken * 2;
    return {
      ...EMPTY_HOST,
      name: `host${String(host).padStart(5, '0')}`,
      memoryBytes,
      vms,
      reserve: true,
    };
  });
  const cluster: Cluster = { hosts, unresponsiveHosts: [], rules };
  const size = `${hostCount} hosts, ${vmCount} VMs`;
  return (['evacuate', 'rebalance'] as const).map((type) => {
    const subject = type === 'evacuate' ? (hosts[0]?.name ?? '') : '';
    const times = Array.from({ length: repetitions }, () => {
      const begunMs = performance.now();
      const steps = plan({ type, subject }, cluster)?.steps ?? [];
      assert(steps.length > 0, 'there is something to move');
      return (performance.now() - begunMs) / 1000;
    });
    const resident = process.memoryUsage().rss / gib;
    return {
      ...sideResult(`${type}, ${size}: time to plan`, 's', false, times),
      targets: [atMost('slowest, s', 10, Math.max(...times)), atMost('resident, GiB', 1, resident)],
    };
  });
}
