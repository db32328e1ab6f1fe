/** The address allocator's scenario, with an agent that also counts each host's usage exactly once. */
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { DwcpError, type DwcpNode } from 'dwcp';
import type { ClusterScenario } from 'dwcp/sim';
import { z } from 'zod';
import { scenario as addresses, type Site } from '../../../examples/addresses/scenario.ts';

const bill = z.object({ count: z.number(), lastCharge: z.string() });

/** Returns the new count. */
async function charge(node: DwcpNode): Promise<number> {
  const bills = node.documents('bills', { parse: bill.parse });
  const lastCharge = randomUUID();
  for (; ; await sleep(200)) {
    try {
      const now = await bills.get(node.id);
      // A write that timed out may have been applied.
      if (now?.value.lastCharge === lastCharge) return now.value.count;
      const count = (now?.value.count ?? 0) + 1;
      await bills.put(node.id, { count, lastCharge }, { ifRevision: now?.revision ?? 0 });
      return count;
    } catch (error) {
      if (!(error instanceof DwcpError && error.isRetryable)) throw error;
    }
  }
}

export const scenario: ClusterScenario<Site> = {
  ...addresses,
  async agent(node, context) {
    addresses.agent(node, context);
    let count = await charge(node);
    for (let charges = 0; charges < 50; charges += 1) {
      await sleep(200 * Math.random());
      count += 1;
      assert.equal(await charge(node), count, 'one charge was counted twice');
    }
  },
};
