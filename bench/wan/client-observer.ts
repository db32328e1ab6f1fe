/** The key-value guest's client as the observer of a migration. */
import { setTimeout as delay } from 'node:timers/promises';
import { assert } from '../../src/util/assert.ts';
import type { GuestObservation, GuestObserver } from '../migration/guest-observer.ts';
import { until } from '../until.ts';
import { type KeyValueVm, LoadProcess } from './guest.ts';
import type { LoadReport } from './guest-load.ts';

export interface ClientObservation extends GuestObservation {
  /** The same client's longest time without an answer before the migration. */
  readonly longestGapBeforeMs: number;
}

/** A restored guest runs slowly at first, because TCG must translate its code again. */
const SETTLE_MS = 1_500;
const BEFORE_MS = 1_000;
/** The time for which the client keeps checking the guest after the migration. */
const AFTERWARDS_MS = 1_000;

export function clientObserver(
  { load }: KeyValueVm,
  enterClient: readonly string[],
): GuestObserver<ClientObservation> {
  const client = new LoadProcess(enterClient);
  let before: LoadReport | null = null;
  return {
    before: async () => {
      await client.ask(load);
      await delay(SETTLE_MS);
      await client.ask({ type: 'mark' });
      await delay(BEFORE_MS);
      before = await client.report();
      assert(before.fault === null, `the guest answers as it should: ${before.fault}`);
      await client.ask({ type: 'mark' });
    },
    after: async () => {
      assert(before !== null, 'the client ran before the migration');
      const { operations } = await client.report();
      await delay(AFTERWARDS_MS);
      await until(async () => (await client.report()).operations > operations, 'the guest answers');
      const { longestGapMs, fault } = await client.report();
      return { downtimeMs: longestGapMs, fault, longestGapBeforeMs: before.longestGapMs };
    },
    close: () => client.kill(),
  };
}
