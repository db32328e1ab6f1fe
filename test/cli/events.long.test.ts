/** `dwcp events`, `moves` and `vm show`, typed as an administrator would, against real agents. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { ClusterEvent } from '../../src/ports/events.ts';
import { dwcp, followDwcp } from '../recovery/command-line.ts';
import { clientOf, settled, startCluster } from '../util/cluster.ts';
import { until } from '../util/until.ts';

const VM = 'my web';

test('the history tells why a VM is where it is, on any host and after every agent has died', async (t) => {
  const cluster = await startCluster({ settings: { group: { electionMs: 1000 } } });
  t.after(() => cluster.stop());
  const run = async (host: string, command: string, status = 0): Promise<string> => {
    const args = command.split(' ').map((word) => (word === 'VM' ? VM : word));
    const output = await dwcp(cluster, host, ...args);
    assert.ok(output.startsWith(`${status} `), `${command}: ${output}`);
    if (/^(?:events|moves|vm show)/.test(command) && !command.includes('json'))
      t.diagnostic(output);
    return output.slice(2);
  };
  const follower = followDwcp(cluster, 'c', 'events', '--follow', '--json', '--last', 'all');
  t.after(() => follower.stop());

  await run('a', 'vm define VM --memory-guest 4MiB');
  await run('c', 'vm start VM --on a');
  await run('b', 'migrate VM --to b');
  await settled(cluster);
  await cluster.crash('c');
  await run('a', 'config set migrations.concurrent 3');
  await run('a', 'host drain b');
  await cluster.restart('c');
  await settled(cluster);
  await run('c', 'vm stop VM --force');
  assert.match(
    await run('b', 'vm show VM'),
    /stopped\n +stopped on a by c: it was forced off\nhost +none; last on a/,
  );
  await run('b', 'vm start VM --on a');
  await until(async () => /started on a +b\n$/.test(await run('a', 'events VM -n 1')), 'the start');
  await cluster.crash('a');
  await until(
    async () => /unreachable.*host +a\n/s.test(await run('b', 'vm show VM')),
    'a is down',
  );

  await until(async () => / a +went down/.test(await run('b', 'events')), 'that is recorded');
  const { json } = await clientOf(cluster, 'b').call('listEvents', {});
  assert.doesNotMatch(json, /hostDown/, 'the command of 0.4.0 would fail on this kind');

  const story =
    /defined\n.*started on a +c\n.*migrated a -> b +b\n.*migrated b -> a +a \(plan \w+\) +draining b\n.*stopped on a +c +it was forced off\n.*started on a +b\n/;
  assert.match(await run('c', 'events VM'), story);
  const { events }: { events: ClusterEvent[] } = JSON.parse(await run('b', 'events -n all --json'));
  assert.ok(events.some(({ kind, host, by }) => kind === 'drain' && host === 'b' && by === 'a'));
  assert.ok(events.some(({ detail }) => detail === 'migrations.concurrent: default -> 3'));
  await until(() => follower.lines().length >= events.length, 'the follower has caught up');
  assert.deepEqual(
    follower.lines().map((line) => JSON.parse(line)),
    events,
  );

  await Promise.all(['b', 'c'].map(cluster.crash));
  await cluster.restart('c');
  const withoutQuorum = await run('c', 'events VM');
  assert.match(withoutQuorum, story);
  assert.match(withoutQuorum, /no quorum/);
  assert.match(await run('c', 'vm show VM'), /state +unknown\nhost +a\n.*no quorum/s);
  await Promise.all(['a', 'b'].map(cluster.restart));
  await run('b', 'events');
  assert.match(await run('b', 'moves'), /a -> b +moved .* b +- .*\n.*b -> a +moved .* a +\w+/);
  assert.match(await run('b', 'vm show nothing', 1), /the cluster has no VM "nothing"/);
});
