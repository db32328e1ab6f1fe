import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { simulateCluster } from '../../../sim/index.ts';
import { balancing } from './agents.ts';

async function hashOf(seed: number): Promise<string> {
  const { violation, traceHash } = await simulateCluster({
    ...balancing,
    seed,
    timing: { chaosUs: 2_000_000 },
  });
  assert.equal(violation, null);
  return traceHash;
}

describe('concurrent simulation runs', { concurrency: true }, () => {
  for (const seed of [1, 4]) {
    it(`produce the same trace for seed ${seed}, and a different trace for another seed`, async () => {
      const [first, other, second] = await Promise.all([seed, seed + 1, seed].map(hashOf));
      assert.equal(first, second);
      assert.notEqual(first, other);
    });
  }
});
