/** These cases wait for minutes, so only simulated nodes run them. */
import assert from 'node:assert/strict';
import { defineActor } from '../../../src/actors/embedder/actors/define.ts';
import type { ActorDefinition } from '../../../src/api.ts';
import {
  faultsOf,
  type Order,
  probe,
  type Report,
} from '../../conformance/embedder/probe-actor.ts';
import { runOnSimulatedNodes } from './run-cases.ts';

const sleep = (ms: number) => new Promise<void>((resolve) => setTimeout(resolve, ms));

const sleeper: ActorDefinition<void, Order, Report> = defineActor<void, Order, Report>({
  ...probe,
  initialState: () => {},
  async behavior(_state, { verb, number = 0 }, { node, reply }) {
    if (verb === 'spin') await node.actor(sleeper).ask({ verb: 'echo' }, { timeoutMs: 1000 });
    await sleep(number);
    reply({});
  },
});

runOnSimulatedNodes([
  {
    name: 'an actor that keeps a message waiting for 30 s is reported once, and an ask to itself gets a hint',
    actors: () => [sleeper],
    run: async (cluster) => {
      const node = cluster.node('host-0');
      const faults = faultsOf(node);
      const ask = (number: number) =>
        node.actor(sleeper).ask({ verb: 'hold', number }, { timeoutMs: 200_000 });
      await Promise.all([ask(16_000), ask(16_000), ask(31_000)]);
      assert.equal(faults.length, 0);
      await Promise.all([ask(61_000), ask(0)]);
      assert.equal(faults.length, 1);
      assert.match(faults[0]?.message ?? '', /"probe" on host-0 has kept its messages waiting/);

      await assert.rejects(node.actor(sleeper).ask({ verb: 'spin' }), /crashed: no answer within/);
      assert.match(faults[1]?.hint ?? '', /an ask to itself/);
    },
  },
]);
