/**
 * A leak test: three agents that are never restarted migrate a VM in a circle, and their resource
 * use must not grow.
 */

import { type DemoCluster, startDemoCluster } from '../../src/lab/cluster.ts';
import { withCleanUp } from '../../src/lab/interruption.ts';
import { RoundRobinMigrator } from '../../src/lab/round-robin-migrator.ts';
import { assert } from '../../src/util/assert.ts';
import { numberInRange } from '../../src/util/input/number.ts';
import { validateInput } from '../../src/util/input/validator.ts';
import type { Bench, BenchResult, BenchRunOptions } from '../document.ts';
import { benchDocument, sideResult } from '../harness.ts';
import { resolveSettings } from '../settings.ts';
import { atMost } from '../statistics.ts';
import { growthOf, RESOURCES } from './growth.ts';

const GUEST = { memoryBytes: 16 * 2 ** 20, dirtyBytesPerSec: 2 ** 20 };
/** At least one sample per quarter of the run, and a bounded result size however long it runs. */
const SAMPLES = { min: 4, max: 100 };
/**
 * Generous, so that other load on the machine cannot end a run of hours by an election or a missed
 * downtime limit.
 */
const TIMEOUT_MS = 1000;

export const enduranceBench: Bench = {
  name: 'endurance',
  describe: 'memory, descriptors, threads and disk of agents that move a guest without a pause',
  takesSettings: true,
  run: async (options) => {
    const settings = resolveSettings({ seconds: options.quick ? '2' : '600' }, options.settings);
    const seconds = validateInput(
      numberInRange({ min: 1, max: 365 * 86_400 }),
      'seconds',
      settings.seconds,
    );
    const cluster = await startDemoCluster({ settings: { group: { electionMs: TIMEOUT_MS } } });
    return benchDocument(
      'endurance',
      await withCleanUp(cluster.stop, () => endure(cluster, seconds, options)),
    );
  },
};

async function endure(
  cluster: DemoCluster,
  seconds: number,
  { onProgress }: BenchRunOptions,
): Promise<readonly BenchResult[]> {
  const hosts = [...cluster.clients.keys()];
  const watched = RESOURCES.flatMap((resource) =>
    hosts.map((host, at) => {
      const read = (): number => resource.read(cluster.pid(host), cluster.dataDirs[at] ?? '');
      return { ...resource, host, read, samples: [] as number[] };
    }),
  );
  const migrator = new RoundRobinMigrator(cluster);
  await migrator.startVmWhenReady('vm', 'a', GUEST);
  const startedMs = performance.now();
  const share = (): number => (performance.now() - startedMs) / (seconds * 1000);
  let migrationCount = 0;
  for (let taken = 0; taken < SAMPLES.min || share() < 1; taken += 1) {
    // Complete each circle, so that the VM is on the same host at every sample.
    do {
      const { verified } = await migrator.migrateToNextHost('vm', { maxDowntimeMs: TIMEOUT_MS });
      migrationCount += 1;
      assert(verified === true, `the memory of move ${migrationCount} is equal on both hosts`);
    } while (migrationCount % hosts.length > 0 || share() < (taken + 1) / SAMPLES.max);
    for (const { samples, read } of watched) samples.push(read());
    onProgress(
      `endurance: ${Math.round(share() * seconds)} of ${seconds} s, ${migrationCount} moves`,
    );
  }
  return [
    sideResult(`verified moves in ${seconds} s`, 'moves', true, [migrationCount]),
    ...watched.map(({ name, host, unit, allowance, samples }) => ({
      ...sideResult(`${name} of agent ${host}`, unit, false, samples),
      targets: [atMost('growth', allowance, growthOf(samples))],
    })),
  ];
}
