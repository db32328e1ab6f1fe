/** What `node.commit` and a watch promise, on real and on simulated nodes. */
import assert from 'node:assert/strict';
import { firstValueFrom, take, toArray } from 'rxjs';
import type { Documents, WatchOptions } from '../../../src/api.ts';
import { untilEqual } from '../../util/until.ts';
import type { EmbedderCase, Host, TestCluster } from './cluster.ts';

function counts(cluster: TestCluster, host: Host, name = 'counts'): Documents<number> {
  return cluster.node(host).documents(name, { parse: Number });
}

function watched(documents: Documents<number>, count: number, options?: WatchOptions) {
  return firstValueFrom(documents.watch(options).pipe(take(count), toArray()));
}

export const transactionCases: readonly EmbedderCase[] = [
  {
    name: 'a commit applies all of its writes or none, across collections',
    async run(cluster) {
      const node = cluster.node('host-0');
      const [quotas, vms] = [counts(cluster, 'host-0', 'quotas'), counts(cluster, 'host-0', 'vms')];
      const create = (vm: string, ifRevision: number) =>
        node.commit([quotas.write('red', 1, { ifRevision }), vms.write(vm, 1, { ifRevision: 0 })]);
      const revision = await create('red/web', 0);
      await assert.rejects(create('red/web', revision), {
        code: 'ERR_DWCP_CONFLICT',
        message: /"red\/web" of "vms": it has revision/,
      });
      await vms.put('blue/web', 1);
      assert.equal((await counts(cluster, 'host-1', 'quotas').get('red'))?.revision, revision);
      assert.deepEqual(await counts(cluster, 'host-1', 'vms').list({ prefix: 'red/' }), [
        { name: 'red/web', value: 1, revision },
      ]);

      const ifHeld = { name: 'controller', token: 1, cluster: node.group().cluster.identity ?? '' };
      const deletions = [quotas.write('red', null), vms.write('red/web', null)];
      await assert.rejects(node.commit(deletions, { ifHeld }), { code: 'ERR_DWCP_LEASE_LOST' });
      assert.equal(await node.commit(deletions), 0);
      assert.deepEqual(await quotas.list(), []);

      for (const invalid of [
        [],
        [vms.write('a', 1), vms.write('a', 2)],
        [{ collection: 'vms', name: 'a' }],
      ])
        await assert.rejects(node.commit(invalid), { code: 'ERR_DWCP_USAGE' });
      const tooMany = Array.from({ length: 65 }, (_, index) => vms.write(`${index}`, 1));
      await assert.rejects(node.commit(tooMany), { code: 'ERR_DWCP_LIMIT' });
    },
  },
  {
    name: 'a watch begins with the current documents, and resumes on another host after any change',
    async run(cluster) {
      const [here, there] = [counts(cluster, 'host-0'), counts(cluster, 'host-1')];
      await here.put('red/a', 1);
      await here.put('blue/a', 1);
      await here.put('red/b', 0);
      const writes = ['red/b', 'red/c', 'blue/b'].map((name) => here.write(name, 1));
      await cluster.node('host-0').commit(writes);
      const seen: string[] = [];
      const positions: number[] = [];
      there.watch({ prefix: 'red/' }).subscribe(({ name, value, at }) => {
        seen.push(`${name} ${value}`);
        positions.push(at);
      });
      await untilEqual(() => seen, ['red/a 1', 'red/b 1', 'red/c 1'], 'the current documents');
      await here.put('blue/a', 2);
      await cluster.node('host-0').commit([here.write('red/a', null), here.write('red/b', 2)]);
      await untilEqual(() => seen.slice(3), ['red/a null', 'red/b 2'], 'the later changes');

      const names = async (after: number | undefined, count: number) =>
        (await watched(counts(cluster, 'host-2'), count, { prefix: 'red/', after })).map(
          ({ name }) => name,
        );
      assert.deepEqual(await names(positions[2], 2), ['red/a', 'red/b']);
      assert.deepEqual(await names(positions[3], 1), ['red/b']);
      assert.deepEqual(await names(positions[1], 3), ['red/c', 'red/a', 'red/b']);
      assert.deepEqual(await names(0, 2), ['red/a', 'red/b']);
      assert.deepEqual(
        positions,
        [...new Set(positions)].sort((a, b) => a - b),
      );
      for (const after of [3, Number.MAX_SAFE_INTEGER])
        await assert.rejects(watched(there, 1, { after }), { code: 'ERR_DWCP_COMPACTED' });
    },
  },
  {
    name: 'a read adds no entry to the log, and fails on a leader that is cut off',
    async run(cluster) {
      const leader = cluster.node('host-0').group().leader as Host;
      const documents = counts(cluster, leader);
      await documents.put('a', 1);
      const { appliedIndex } = cluster.node(leader).group();
      for (let count = 0; count < 50; count += 1) await documents.get('a');
      assert.ok(cluster.node(leader).group().appliedIndex < appliedIndex + 25);
      cluster.isolate(leader);
      await assert.rejects(documents.get('a', { timeoutMs: 500 }), { code: 'ERR_DWCP_TIMEOUT' });
      cluster.heal();
    },
  },
];
