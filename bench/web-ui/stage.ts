/**
 * The setup for a web UI benchmark: two real agents and a real memory guest. Agent `a` serves the
 * web UI and lists the fake hosts and VMs.
 */
import { fileURLToPath } from 'node:url';
import { Carousel } from '../../src/lab/carousel.ts';
import { startDemoCluster } from '../../src/lab/cluster.ts';
import { cleanedUp } from '../../src/lab/interruption.ts';
import { assert } from '../../src/util/assert.ts';
import { STIR } from './crowd.ts';

const CROWDED_AGENT = fileURLToPath(new URL('./crowded-agent.js', import.meta.url));
const GUEST = { memoryBytes: 128 * 2 ** 20, dirtyBytesPerSec: 8 * 2 ** 20 };
/**
 * Generous, so that the browser's CPU use causes neither an election nor a missed downtime limit.
 */
const TIMEOUT_MS = 1000;

export interface Stage {
  readonly pid: number;
  /** Returns a single-use URL for the web UI. */
  link(): Promise<URL>;
  /** Changes every fake VM. */
  stir(): void;
  /** Migrates the VM to `b` and back. Resolves with the total time in milliseconds. */
  roundTrip(): Promise<number>;
}

export async function onStage<T>(work: (stage: Stage) => Promise<T>): Promise<T> {
  const cluster = await startDemoCluster({
    nodes: ['a', 'b'],
    program: (node) => (node === 'a' ? CROWDED_AGENT : null),
    settings: { group: { electionMs: TIMEOUT_MS } },
  });
  const carousel = new Carousel(cluster);
  const pid = cluster.pid('a');
  const move = async (): Promise<number> => {
    const { verified, totalMs } = await carousel.turn('vm', { maxDowntimeMs: TIMEOUT_MS });
    assert(verified === true, 'the memory is equal on both hosts');
    return totalMs;
  };
  return cleanedUp(cluster.stop, async () => {
    await carousel.board('vm', 'a', GUEST);
    return work({
      pid,
      link: async () => new URL(await carousel.client('a').openPage()),
      stir: () => void process.kill(pid, STIR),
      roundTrip: async () => (await move()) + (await move()),
    });
  });
}
