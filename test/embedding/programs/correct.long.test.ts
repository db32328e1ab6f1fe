/** The programs pass under default faults, and repeat exactly. `dwcp sim run` takes them for more seeds. */
import '../../../sim/tripwires.ts';
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { scenario as service } from '../../../examples/service/scenario.ts';
import { type ClusterScenario, simulateCluster } from '../../../sim/index.ts';
import { scenario as addresses } from './addresses/scenario.ts';
import { scenario as images } from './images.ts';

const SEEDS = [1, 4];

function passes<Fakes>(name: string, scenario: ClusterScenario<Fakes>): void {
  test(`${name} passes simulation under default faults, and the same seed gives the same trace`, async () => {
    const hashes = [];
    for (const seed of [...SEEDS, 1]) {
      const { violation, warnings, traceHash } = await simulateCluster({ ...scenario, seed });
      assert.deepEqual([violation, warnings], [null, []], `seed ${seed}`);
      hashes.push(traceHash);
    }
    assert.equal(hashes.at(-1), hashes[0]);
  });
}

passes('the VM service', service);
passes('the address allocator', addresses);
passes('the image distributor', images);
