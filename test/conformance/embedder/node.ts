/** What the other cases assume of a node and of the test cluster. */
import assert from 'node:assert/strict';
import { until } from '../../util/until.ts';
import type { EmbedderCase } from './cluster.ts';

export const nodeCases: readonly EmbedderCase[] = [
  {
    name: 'an isolated host disconnects from its peers, and reconnects when the partition heals',
    run: async (cluster) => {
      const node = cluster.node('host-1');
      cluster.isolate('host-1');
      await until(() => node.peers().every(({ connected }) => !connected));
      cluster.heal();
      await until(() => node.peers().every(({ connected }) => connected));
    },
  },
  {
    name: 'an exception in the onProgress callback of state.publish is reported as a fault, and the state arrives',
    run: async (cluster) => {
      const node = cluster.node('host-0');
      const codes: string[] = [];
      node.events$.subscribe((event) => event.type === 'fault' && codes.push(event.error.code));
      const bytes = Buffer.from('state');
      await node.state.publish('s', bytes, { to: ['host-1'], onProgress: () => assert.fail() });
      await until(() => codes.includes('ERR_DWCP_HANDLER_FAILED'));
      const arrived = await cluster.node('host-1').state.read({ origin: 'host-0', name: 's' });
      assert.deepEqual(arrived, bytes);
    },
  },
  {
    name: 'a stopped node refuses calls, and knows the cluster members after a restart',
    run: async (cluster) => {
      const stopped = cluster.node('host-2');
      await cluster.stop('host-2');
      await assert.rejects(stopped.ready(), { code: 'ERR_DWCP_CLOSED' });
      await cluster.start('host-2');
      await until(() => cluster.node('host-2').groupMembers().length === 3);
    },
  },
];
