/** Actors that await, and what becomes of an instance's work when it ends. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { text } from 'node:stream/consumers';
import { finished } from 'node:stream/promises';
import { defineActor } from '../../../src/actors/embedder/actors/define.ts';
import type { DwcpNode } from '../../../src/api/node.ts';
import type { IncomingStream } from '../../../src/api.ts';
import { until } from '../../util/until.ts';
import type { EmbedderCase } from './cluster.ts';
import { faultsOf, type Order, probe, type Report } from './probe-actor.ts';

const CRASHED = { code: 'ERR_DWCP_HANDLER_FAILED' };
const totals = (node: DwcpNode) => node.documents('totals', { parse: Number });

const counter = defineActor<number, Order, Report>({
  ...probe,
  name: 'counter',
  async initialState({ node }) {
    await node.ready();
    return (await totals(node).get(node.id))?.value ?? 0;
  },
  async behavior(total, { verb }, { node, reply, signal }) {
    if (verb === 'hold') {
      reply({});
      await once(signal, 'abort');
      await node.stop();
      await totals(node).get(node.id);
    }
    await totals(node).put(node.id, total + 1);
    if (verb === 'throw') throw new Error('planted');
    reply({ notes: [`${total + 1}`] });
    return total + 1;
  },
});

/** How often `server` has started on each node. */
const starts = new WeakMap<DwcpNode, number>();
const received = new WeakMap<DwcpNode, string[]>();

const server = defineActor<null, Order, Report>({
  ...probe,
  name: 'server',
  async initialState({ node, signal }) {
    const start = (starts.get(node) ?? 0) + 1;
    starts.set(node, start);
    const handler = async ({ stream }: IncomingStream) => {
      const [name] = await Promise.all([text(stream), totals(node).get('any')]);
      received.get(node)?.push(`${name} ${start}`);
    };
    node.streams.accept('careless', handler);
    if (start === 1) node.streams.accept('once', handler);
    if (start === 1) node.streams.accept('ended', handler, { signal });
    node.streams.accept('tidy', ({ stream }) => once(stream, 'never', { signal }), { signal });
    node.streams.accept('slow', async () => {
      for (;;) await totals(node).get('any');
    });
    await node.ready();
    node.streams.accept('late', handler);
    return null;
  },
  behavior(state, { verb, text: name = '' }, { node, reply }) {
    if (verb === 'throw') throw new Error('planted');
    if (verb === 'note') node.streams.accept(name, () => {});
    reply({});
    return state;
  },
});

export const awaitingCases: readonly EmbedderCase[] = [
  {
    name: 'an actor that awaits document calls handles one message at a time, and its node stops without a fault',
    actors: (host) => (host === 'host-1' ? [counter] : []),
    run: async (cluster) => {
      const actor = cluster.node('host-0').actor(counter, 'host-1');
      const count = async () => (await actor.ask({ verb: 'report' })).notes?.[0];
      assert.deepEqual(await Promise.all([count(), count(), count()]), ['1', '2', '3']);
      await assert.rejects(actor.ask({ verb: 'throw' }), CRASHED);
      assert.equal(await count(), '5');

      const faults = faultsOf(cluster.node('host-1'));
      await actor.ask({ verb: 'hold' });
      await cluster.stop('host-1');
      await cluster.start('host-1');
      assert.equal(await count(), '6');
      assert.deepEqual(faults, []);
    },
  },
  {
    name: 'stream handlers of a crashed actor end if bound to its signal, and otherwise serve until replaced',
    actors: (host) => (host === 'host-1' ? [server] : []),
    run: async (cluster) => {
      const [sender, node] = [cluster.node('host-0'), cluster.node('host-1')];
      const actor = node.actor(server);
      const open = (name: string) => sender.streams.open('host-1', name);
      await actor.ask({ verb: 'echo' });
      received.set(node, []);
      const faults = faultsOf(node);
      const cancelled = { code: 'ERR_DWCP_CANCELLED', isRetryable: true };
      const interrupted = assert.rejects(finished(await open('tidy')), cancelled);
      await assert.rejects(actor.ask({ verb: 'throw' }), CRASHED);
      await interrupted;
      await actor.ask({ verb: 'echo' });
      for (const name of ['careless', 'once', 'late']) await finished((await open(name)).end(name));
      assert.deepEqual(received.get(node), ['careless 2', 'once 1', 'late 2']);
      await assert.rejects(open('ended'), { code: 'ERR_DWCP_NO_HANDLER' });
      assert.equal(faults.length, 1);

      // Nobody else may take a name from the actor, and the actor takes none from anybody else.
      assert.throws(() => node.streams.accept('once', () => {}), { code: 'ERR_DWCP_USAGE' });
      node.streams.accept('foreign', () => {});
      for (const name of ['careless', 'foreign', 'foreign']) {
        await assert.rejects(actor.ask({ verb: 'note', text: name }), /already has a handler/);
      }

      await actor.ask({ verb: 'echo' });
      const writers = [await open('tidy'), await open('slow')];
      await cluster.stop('host-1');
      await until(() => writers.every(({ closed }) => closed));
      const closed = { code: 'ERR_DWCP_CLOSED', isRetryable: true };
      for (const writer of writers) await assert.rejects(finished(writer), closed);
      assert.equal(faults.length, 4, 'a handler that the stop interrupts has no bug');
    },
  },
];
