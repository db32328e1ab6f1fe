import assert from 'node:assert/strict';
import { it } from 'node:test';
import { runCampaign } from '../../../sim/campaign/campaign.ts';
import { loadScenario } from '../../../sim/campaign/registry.ts';

for (const scenario of ['operations', 'migration']) {
  it(`a campaign of ${scenario} fails if a coverage probe is never hit, unless it is too short to expect a hit`, async () => {
    // The runs end before any agent has started, so they reach no probe and take no time.
    const simulate = { timing: { setUpUs: 0, chaosUs: 1, progressUs: 0 } };
    const options = { scenario, workers: 1, checkDeterminism: false, commit: '', simulate };
    const run = (count: number) => {
      const seeds = Array.from({ length: count }, (_, index) => index + 1);
      return runCampaign({ ...options, seeds, records: false, onSeed: () => {} });
    };
    const { probes = [], probeSeedsMin = 50 } = await loadScenario(scenario);
    assert.ok(probes.length > 0);
    assert.deepEqual((await run(2)).missed, []);
    const { missed, ok } = await run(probeSeedsMin);
    assert.deepEqual([missed, ok], [probes, false]);
  });
}
