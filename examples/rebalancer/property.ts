/** `node property.js` passes. With PLANT_BUG=1 it fails, and prints the faults that expose the bug. */
import { test } from 'node:test';
import { arbitraries, simulateCluster } from 'dwcp/sim';
import fc from 'fast-check';
import { scenario } from './scenario.js';

const kinds = ['crash', 'partition', 'pause', 'loss'] as const;
const plans = arbitraries.faultPlan({ hosts: 3, clients: 0, durationUs: 3e6, kinds });
const seeds = fc.noShrink(fc.nat()); // A smaller seed is not a simpler run.

test('after any faults, the VMs end up spread evenly', () =>
  fc.assert(
    fc.asyncProperty(seeds, plans, async (seed, plan) => {
      const { violation } = await simulateCluster({ ...scenario, seed, plan });
      if (violation !== null) throw new Error(violation.message);
    }),
  ));
