/** `node property.js` tests the service under random faults, and prints the fewest that break it. */
import { test } from 'node:test';
import { arbitraries, simulateCluster } from 'dwcp/sim';
import fc from 'fast-check';
import { scenario } from './scenario.js';

const plans = arbitraries.faultPlan({ hosts: 3, clients: 0, durationUs: 5_000_000 });
const seeds = fc.noShrink(fc.nat()); // A smaller seed is not a simpler run.

test('under random faults, the service keeps its quotas, its bills and its feed right', () =>
  fc.assert(
    fc.asyncProperty(seeds, plans, async (seed, plan) => {
      const { violation } = await simulateCluster({ ...scenario, seed, plan });
      if (violation !== null) throw new Error(violation.message);
    }),
  ));
