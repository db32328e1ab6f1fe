import '../../../sim/tripwires.ts';
import assert from 'node:assert/strict';
import os from 'node:os';
import { test } from 'node:test';
import { calmPlan, simulateCluster } from '../../../sim/index.ts';
import { memoryGuest } from '../../../src/hypervisors/memory/handle.ts';
import { placementCases } from '../../conformance/embedder/placement.ts';
import { runOnSimulatedNodes } from './run-cases.ts';

const GIB = 2 ** 30;

runOnSimulatedNodes(placementCases);

test("a simulated VM takes its declared size from its host's memory, and migrates only where it fits", async () => {
  const seen: number[] = [];
  const { violation } = await simulateCluster({
    hosts: 3,
    seed: 1,
    plan: calmPlan,
    hostOptions: (host) => ({ memoryBytes: host === 'host-1' ? GIB : 4 * GIB }),
    agent: async (node) => {
      if (node.id !== 'host-0') return;
      await node.adopt(memoryGuest({ name: 'db', memoryBytes: 3 * GIB }));
      seen.push(os.totalmem(), os.freemem());
      await assert.rejects(node.migrate('db', { to: 'host-1' }).done, { code: 'ERR_DWCP_NO_ROOM' });
      await node.migrate('db', { to: 'host-2' }).done;
    },
    settled: (nodes) => nodes[2]?.guests()[0]?.memoryBytes === 3 * GIB,
  });
  assert.equal(violation, null);
  assert.deepEqual(seen, [4 * GIB, GIB]);
});

test('a misspelled host option is refused', async () => {
  const hostOptions = () => ({ memoryBytes: GIB, label: {} });
  await assert.rejects(simulateCluster({ hosts: 1, seed: 1, hostOptions, agent() {} }), {
    code: 'ERR_DWCP_USAGE',
  });
});
