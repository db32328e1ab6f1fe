import assert from 'node:assert/strict';
import { test } from 'node:test';
import { calmPlan, simulateCluster } from '../../../sim/index.ts';
import { checkHistory } from './history.ts';

test('calls on documents are linearizable under faults', async () => {
  const { answered } = await checkHistory({ seed: 1 });
  assert.ok(answered > 100);
});

test('a write committed while its host is partitioned is not applied again after the consensus engine changes', async () => {
  // The cut comes when the write has left host-3, and before the news of its commit can be back.
  const network = { ...calmPlan.network, latencyMinUs: 10_000, latencyMaxUs: 10_000 };
  const cut = { kind: 'partition', side: [3], oneWay: false, atUs: 3_025_000, forUs: 6e6 } as const;
  // Otherwise TCP would deliver that news when the cut heals.
  const resets = [0, 1, 2].map((to) => {
    return { kind: 'reset', from: 3, to, told: 'both', atUs: 5e6, forUs: 1 } as const;
  });
  const outcomes: Record<string, unknown> = {};
  const { violation } = await simulateCluster({
    seed: 1,
    hosts: 4,
    plan: { ...calmPlan, network, faults: [cut, ...resets] },
    agent: async (node, { sleep }) => {
      const documents = node.documents('numbers', { parse: Number });
      const put = () => documents.put('x', 1, { ifRevision: 0, timeoutMs: 30_000 });
      if (node.id === 'host-3') {
        await sleep(3000);
        outcomes['written'] = await put();
        outcomes['era'] = node.group().consensus?.era;
        return;
      }
      const isCut = sleep(4000);
      if (node.id === 'host-0') {
        await node.changeGroup({ type: 'consensus', engine: 'pbft' });
        await assert.rejects(put(), { code: 'ERR_DWCP_CONSENT' });
      }
      await isCut;
      outcomes['read'] = (await documents.get('x'))?.revision;
      // All but the last of these calls report that more voters must consent.
      await node.changeGroup({ type: 'consensus', engine: 'raft' }).catch(() => {});
    },
    settled: () => 'written' in outcomes,
  });
  assert.equal(violation, null);
  assert.equal(typeof outcomes['read'], 'number');
  assert.deepEqual(outcomes, { read: outcomes['read'], written: outcomes['read'], era: 3 });
});
