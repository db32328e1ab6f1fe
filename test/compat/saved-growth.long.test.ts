/** A cluster that release 3fe6deb bootstrapped admits a new host and makes it a voter. */
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { test } from 'node:test';
import { startNode } from '../../src/index.ts';
import { until } from '../util/until.ts';
import { Group, HOSTS } from './group.ts';

test("a cluster started on an earlier release's data directories admits a new host as a voter", async (context) => {
  const group = await Group.onSaved('group.tar.gz');
  context.after(() => group.close());
  await Promise.all(HOSTS.map((host) => group.start(host)));
  await group.keys('issue', 'host-d');
  const key = (name: string): string => join(group.directory, 'dwcp-keys/host-d', name);
  await using newcomer = await startNode({
    id: 'host-d',
    peers: [],
    listen: { host: '127.0.0.1', port: 0 },
    group: { voters: [], join: true, electionMs: 2000 },
    dataDir: join(group.directory, 'data/host-d'),
    identity: {
      certFile: key('host-d.pem'),
      keyFile: key('host-d.key.pem'),
      caFile: key('ca.pem'),
    },
  });
  await newcomer.joinGroup({ host: '127.0.0.1', port: group.port('host-a', 'control') });
  await until(
    async () =>
      (newcomer.group().leader !== null &&
        newcomer.groupMembers().every(({ connected }) => connected !== false)) ||
      null,
    'host-d knows a leader and reaches all voters',
  );
  await newcomer.changeGroup({ type: 'add', host: 'host-d' });
  assert.deepEqual(newcomer.group().voters, [...HOSTS, 'host-d']);
});
