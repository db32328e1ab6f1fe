/** The key-value guest's client as the observer of a migration. */
import { setTimeout as delay } from 'node:timers/promises';
import { assert } from '../../../src/util/assert.ts';
import type { GuestObserver } from '../../migration/guest-observer.ts';
import { until } from '../../until.ts';
import type { LoadPlan } from './guest-load.ts';
import { LoadProcess } from './load-process.ts';

/** A restored guest runs slowly at first, because TCG must translate its code again. */
const SETTLE_MS = 2_500;
/** The time for which the client keeps checking the guest after the migration. */
const AFTERWARDS_MS = 1_000;

export function clientObserver(load: LoadPlan, enterClient: readonly string[]): GuestObserver {
  const client = new LoadProcess(enterClient);
  return {
    before: async () => {
      await client.ask(load);
      await delay(SETTLE_MS);
      const { fault } = await client.report();
      assert(fault === null, `the guest answers as it should: ${fault}`);
      await client.ask({ type: 'mark' });
    },
    after: async () => {
      const { operations } = await client.report();
      await delay(AFTERWARDS_MS);
      await until(async () => (await client.report()).operations > operations, 'the guest answers');
      const { longestGapMs, fault } = await client.report();
      return { downtimeMs: longestGapMs, fault };
    },
    close: () => client.kill(),
  };
}
