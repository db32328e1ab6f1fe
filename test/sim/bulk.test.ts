/** Runs the real bulk transports' conformance suite on the simulated one. */
import assert from 'node:assert/strict';
import { SimMemory, SimPageSet, SimRegion } from '../../sim/hypervisor/memory.ts';
import { calmPlan, type SimHost, World } from '../../sim/index.ts';
import { LocalSockets } from '../../sim/transport/bulk/local-socket.ts';
import { simBulk } from '../../sim/transport/bulk.ts';
import { SimTcp } from '../../sim/transport/tcp.ts';
import { bulkSuite } from '../conformance/bulk.ts';
import { type Ground, MIB } from '../transports/bulk-pair.ts';

const STEP_US = 1_000;
const SEED = 7;

const SIM_MEMORY: Pick<Ground, 'region' | 'pageSet' | 'digests'> = {
  region: (sizeBytes, seed, zeroEvery) => {
    const memory = new SimMemory(sizeBytes / 4096);
    let word = seed;
    for (let page = 0; page < memory.pageCount; page += 1) {
      if (zeroEvery > 0 && page % zeroEvery === 0) continue;
      for (let at = 0; at < 1024; at += 1) {
        word = (Math.imul(word, 1_664_525) + 1_013_904_223) | 0;
        memory.write(page, at, word);
      }
    }
    return new SimRegion(memory);
  },
  pageSet: (count) => new SimPageSet(count),
  digests: (region, count) => (region as SimRegion).memory.digests(0, count),
};

/** Advances simulated time in the background while a test waits. */
function running(step: () => void): () => void {
  let isOver = false;
  const turn = (): void => {
    if (isOver) return;
    step();
    setImmediate(turn);
  };
  setImmediate(turn);
  return () => {
    isOver = true;
  };
}

function simulated(): Ground {
  const world = new World({ seed: SEED, plan: calmPlan, hosts: ['a', 'b'], clients: [] });
  const tcp = new SimTcp(world);
  const transportOf = (host: SimHost) => simBulk({ tcp, host, sockets: new LocalSockets(host) });
  const [a, b] = world.hosts as [SimHost, SimHost];
  return {
    ...SIM_MEMORY,
    listening: transportOf(b),
    dialling: transportOf(a),
    host: b.name,
    nowMs: () => world.nowUs / 1000,
    close: running(() => {
      world.run(world.nowUs + STEP_US);
      assert.equal(world.violation, null);
    }),
  };
}

const SIZES = { skip: false, bytes: 4 * MIB, bytesPerSec: MIB, limit: 4e6 } as const;

bulkSuite({
  ...SIZES,
  name: 'simulated',
  lacks: ['local sockets of the kernel'],
  options: () => ({ ground: simulated() }),
  check: ({ source }) => assert.ok(source.counters().wireBytesSent > MIB),
});
