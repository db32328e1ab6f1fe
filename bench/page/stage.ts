/** The stage of a case: two real agents and a real guest. Agent `a` lists the crowd and serves the page. */
import { fileURLToPath } from 'node:url';
import { Carousel } from '../../src/cli/demo/carousel.ts';
import { startDemoCluster } from '../../src/cli/demo/cluster.ts';
import { assert } from '../../src/util/assert.ts';
import { cleanedUp } from '../interruption.ts';
import { STIR } from './crowd.ts';

const CROWDED_AGENT = fileURLToPath(new URL('./crowded-agent.js', import.meta.url));
const GUEST = { memoryBytes: 128 * 2 ** 20, dirtyBytesPerSec: 8 * 2 ** 20 };
/** A browser shares the processors, and must cause no election and no refused stop. */
const TIMEOUT_MS = 1000;

export interface Stage {
  readonly pid: number;
  /** A link that opens the page once. */
  link(): Promise<URL>;
  /** Changes every made-up VM. */
  stir(): void;
  /** Moves the guest to `b` and back. Resolves with the milliseconds of both moves. */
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
