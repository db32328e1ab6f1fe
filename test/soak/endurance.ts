/**
 * `npm run soak -- --hours N`. The soak kills its agents, which hides leaks. So three more agents
 * run beside it without restarts and migrate a VM in a circle, and their resource use must not grow.
 */
import assert from 'node:assert/strict';
import { type DemoCluster, startDemoCluster } from '../../src/lab/cluster.ts';
import { withCleanUp } from '../../src/lab/interruption.ts';
import { RoundRobinMigrator } from '../../src/lab/round-robin-migrator.ts';
import { growthOf, RESOURCES } from './growth.ts';

export interface Endurance {
  readonly usages: readonly Usage[];
  /** Empty if every migration was verified and no resource leaked. */
  readonly problems: readonly string[];
}

/** One agent's use of one resource over the run. */
interface Usage {
  readonly name: string;
  readonly unit: string;
  readonly allowance: number;
  readonly samples: readonly number[];
}

const GUEST = { memoryBytes: 16 * 2 ** 20, dirtyBytesPerSec: 2 ** 20 };
/** At least one sample per quarter of the run, and a bounded result size however long it runs. */
const SAMPLES = { min: 4, max: 100 };
/**
 * Generous, so that other load on the machine cannot end a run of hours by an election or a missed
 * downtime limit.
 */
const TIMEOUT_MS = 1000;

/** Never rejects, so that the soak running beside it can shut down cleanly. */
export async function endure(hours: number): Promise<Endurance> {
  const endurance = await startDemoCluster({ settings: { group: { electionMs: TIMEOUT_MS } } })
    .then((cluster) => withCleanUp(cluster.stop, () => sample(cluster, Math.ceil(hours * 3600))))
    .then(
      (usages) => ({ usages, problems: usages.flatMap(leakIn) }),
      (error: unknown) => ({ usages: [], problems: [String(error)] }),
    );
  report(endurance.problems.join('; ') || 'nothing grew');
  return endurance;
}

async function sample(cluster: DemoCluster, seconds: number): Promise<readonly Usage[]> {
  const hosts = [...cluster.clients.keys()];
  const watched = RESOURCES.flatMap(({ name, read, ...resource }) =>
    hosts.map((host, at) => ({
      ...resource,
      name: `${name} of agent ${host}`,
      read: () => read(cluster.pid(host), cluster.dataDirs[at] ?? ''),
      samples: [] as number[],
    })),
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
      assert.equal(verified, true, `migration ${migrationCount} was not verified`);
    } while (migrationCount % hosts.length > 0 || share() < (taken + 1) / SAMPLES.max);
    for (const { samples, read } of watched) samples.push(read());
    report(`${Math.round(share() * seconds)} of ${seconds} s, ${migrationCount} migrations`);
  }
  return watched;
}

function leakIn({ name, unit, allowance, samples }: Usage): readonly string[] {
  const growth = growthOf(samples);
  return growth > allowance ? [`${name} grew by ${growth} ${unit}`] : [];
}

function report(line: string): void {
  process.stderr.write(`endurance: ${line}\n`);
}
