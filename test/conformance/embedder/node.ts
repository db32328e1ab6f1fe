/** What the other cases assume of a node and of the test cluster. */
import assert from 'node:assert/strict';
import { until } from '../../util/until.ts';
import type { EmbedderCase } from './cluster.ts';

export const nodeCases: readonly EmbedderCase[] = [
  {
    name: 'an isolated host loses its peers, and gets them back',
    run: async (cluster) => {
      const node = cluster.node('host-1');
      cluster.isolate('host-1');
      await until(() => node.peers().every(({ connected }) => !connected));
      cluster.heal();
      await until(() => node.peers().every(({ connected }) => connected));
    },
  },
  {
    name: 'a stopped node refuses calls, and its successor knows the cluster',
    run: async (cluster) => {
      const stopped = cluster.node('host-2');
      await cluster.stop('host-2');
      await assert.rejects(stopped.ready(), { code: 'ERR_DWCP_CLOSED' });
      await cluster.start('host-2');
      await until(() => cluster.node('host-2').groupMembers().length === 3);
    },
  },
];
