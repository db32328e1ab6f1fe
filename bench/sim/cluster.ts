/** Times `simulateCluster` without faults, beside release 0.4.0. */
import { join, resolve } from 'node:path';
import { withCleanUp } from '../../src/lab/interruption.ts';
import { checkout } from '../../src/util/checkout.ts';
import { Child } from '../child.ts';
import type { BenchResult, BenchRunOptions } from '../document.ts';
import { measureCase } from '../harness.ts';
import { previousRelease } from '../previous-release.ts';
import { resolveSettings } from '../settings.ts';
import type { ClusterRunFunctions, ClusterRunPlan } from './cluster-run.ts';

const REPETITIONS = 3;

interface ClusterCase extends Omit<ClusterRunPlan, 'release'> {
  readonly name: string;
  /** How many times faster than 0.4.0 it should be. */
  readonly target: number;
}

export async function measureClusters(options: BenchRunOptions): Promise<readonly BenchResult[]> {
  const { quick, settings } = options;
  const { scenario } = resolveSettings({ scenario: '' }, settings);
  const busy = { hosts: null, simulatedSeconds: quick ? 3 : 30 };
  const hosts = quick ? 5 : 30;
  const example = join(checkout, 'dist/examples/service/scenario.js');
  const cases: readonly ClusterCase[] = [
    { name: `${hosts} idle hosts`, scenario: null, hosts, simulatedSeconds: 20, target: 2.25 },
    scenario === ''
      ? { ...busy, name: 'the example service on 3 hosts', scenario: example, target: 1 }
      : { ...busy, name: scenario, scenario: resolve(scenario), target: 1 },
  ];
  const results: BenchResult[] = [];
  for (const each of cases) results.push(await measure(each, options));
  return results;
}

function measure(work: ClusterCase, { quick, onProgress }: BenchRunOptions): Promise<BenchResult> {
  const { name, target } = work;
  const previous = quick ? null : previousRelease();
  if (typeof previous === 'object' && previous !== null) onProgress(previous.whyNot);
  const children: Child<ClusterRunFunctions>[] = [];
  const contender = (name: string, release: string) => {
    const program = new URL('./cluster-run.js', import.meta.url);
    const child = new Child<ClusterRunFunctions>(program, { ...work, release });
    children.push(child);
    return { name, run: () => child.call('run') };
  };
  const stop = async (): Promise<void> =>
    void (await Promise.all(children.map((each) => each.kill())));
  return withCleanUp(stop, () =>
    measureCase({
      case: `simulateCluster, ${name}`,
      unit: 'simulated s per processor s',
      higherIsBetter: true,
      ours: contender('dwcp', checkout),
      peers: typeof previous === 'string' ? [contender('dwcp 0.4.0', previous)] : [],
      floor: null,
      repetitions: quick ? 1 : REPETITIONS,
      warmups: quick ? 0 : 1,
      onProgress,
      targets: (_, [peer]) => {
        if (peer === undefined) return [];
        const measured = peer.ratio.median;
        return [{ what: 'over 0.4.0', target, measured, met: measured >= target }];
      },
    }),
  );
}
