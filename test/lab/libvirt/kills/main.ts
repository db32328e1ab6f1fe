/** `npm run kills:libvirt -- 1..100`: one migration with one fault per seed, all in the same lab. */
import assert from 'node:assert/strict';
import type { DomainPlan } from '../../../../bench/libvirt/cluster/domains.ts';
import { DOMAINS, withCampaign } from './campaign.ts';
import { describeFault, faultOf } from './faults.ts';

const [first = 0, last = first] = (process.argv[2] ?? '1..100').split('..').map(Number);
assert.ok(first <= last, 'seeds are written as FIRST..LAST');
await withCampaign(async (campaign) => {
  const counts = { moved: 0, stayed: 0, claimed: 0 };
  for (let seed = first; seed <= last; seed += 1) {
    const [plan, fault] = [DOMAINS[seed % DOMAINS.length] as DomainPlan, faultOf(seed)];
    const { result, story } = await campaign.strike(plan, fault).catch(async (error: unknown) => {
      console.error(`seed ${seed} failed: ${plan.name}, ${describeFault(fault)}`);
      console.error(await campaign.lab.journals());
      throw error;
    });
    counts[result] += 1;
    console.log(`seed ${seed}: ${story}`);
  }
  const { moved, stayed, claimed } = counts;
  console.log(
    `seeds ${first} to ${last}: ${moved} moved, ${stayed} stayed, ${claimed} claimed back; never two copies, no bad block, no hung libvirtd, no changed owner`,
  );
});
