/**
 * The setup for a web UI benchmark: two real agents and a real memory guest. Agent `a` serves the
 * web UI and lists the fake hosts and VMs.
 */
import { fileURLToPath } from 'node:url';
import { startDemoCluster } from '../../src/lab/cluster.ts';
import { withCleanUp } from '../../src/lab/interruption.ts';
import { RoundRobinMigrator } from '../../src/lab/round-robin-migrator.ts';
import { assert } from '../../src/util/assert.ts';
import { BUMP_EPOCHS_SIGNAL } from './crowd.ts';

const CROWDED_AGENT = fileURLToPath(new URL('./crowded-agent.js', import.meta.url));
const GUEST = { memoryBytes: 128 * 2 ** 20, dirtyBytesPerSec: 8 * 2 ** 20 };
/**
 * Generous, so that the browser's CPU use causes neither an election nor a missed downtime limit.
 */
const TIMEOUT_MS = 1000;

export interface Testbed {
  readonly pid: number;
  /** Returns a single-use URL for the web UI. */
  link(): Promise<URL>;
  /** Changes every fake VM. */
  bumpEpochs(): void;
  /** Migrates the VM to `b` and back. Resolves with the total time in milliseconds. */
  roundTrip(): Promise<number>;
}

export async function withTestbed<T>(work: (testbed: Testbed) => Promise<T>): Promise<T> {
  const cluster = await startDemoCluster({
    nodes: ['a', 'b'],
    program: (node) => (node === 'a' ? CROWDED_AGENT : null),
    settings: { group: { electionMs: TIMEOUT_MS } },
  });
  const migrator = new RoundRobinMigrator(cluster);
  const pid = cluster.pid('a');
  const migrate = async (): Promise<number> => {
    const { verified, totalMs } = await migrator.migrateToNextHost('vm', {
      maxDowntimeMs: TIMEOUT_MS,
    });
    assert(verified === true, 'the memory is equal on both hosts');
    return totalMs;
  };
  return withCleanUp(cluster.stop, async () => {
    await migrator.startVmWhenReady('vm', 'a', GUEST);
    return work({
      pid,
      link: async () => new URL(await migrator.client('a').openPage()),
      bumpEpochs: () => void process.kill(pid, BUMP_EPOCHS_SIGNAL),
      roundTrip: async () => (await migrate()) + (await migrate()),
    });
  });
}
