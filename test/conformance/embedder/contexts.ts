/** A callback runs in its sender's async context or in none. */
import assert from 'node:assert/strict';
import { AsyncLocalStorage } from 'node:async_hooks';
import { defineActor } from '../../../src/actors/embedder/actors/define.ts';
import { until } from '../../util/until.ts';
import type { EmbedderCase } from './cluster.ts';
import { type Order, probe, type Report } from './probe-actor.ts';

const tenant = new AsyncLocalStorage<string>();
const seen: {
  readonly by: string;
  readonly sender: string;
  readonly context: string | undefined;
}[] = [];
const note = (by: string, sender: string): void =>
  void seen.push({ by, sender, context: tenant.getStore() });

const audit = defineActor<null, Order, Report>({
  ...probe,
  name: 'audit',
  initialState: () => null,
  behavior(state, { text = '' }, { reply }) {
    note('actor', text);
    reply({});
    return state;
  },
});

export const contextCases: readonly EmbedderCase[] = [
  {
    name: "neither an actor nor a subscriber sees the async context of another caller's request",
    actors: () => [audit],
    async run(cluster) {
      seen.length = 0;
      const node = cluster.node('host-0');
      const documents = node.documents('audit', { parse: String });
      documents.changes$.subscribe(({ name }) => note('subscriber', name));
      const request = (sender: string) =>
        tenant.run(sender, () =>
          Promise.all([
            node.actor(audit, node.id).ask({ verb: 'note', text: sender }),
            documents.put(sender, ''),
          ]),
        );
      await Promise.all(['red', 'blue'].map(request));
      await until(() => seen.length === 4, 'every callback has run');
      tenant.disable();
      assert.deepEqual(
        seen.filter(({ sender, context = sender }) => context !== sender),
        [],
      );
    },
  },
];
