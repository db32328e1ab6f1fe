/** `dwcp config get`, `set` and `unset`, typed as an administrator would, against real agents. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { dwcp } from '../recovery/command-line.ts';
import { settled, startCluster } from '../util/cluster.ts';
import { until } from '../util/until.ts';

test('settings are changed on one host, shown on another, and survive a recovery', async (t) => {
  const fencing = { afterMs: 30_000, command: ['/bin/false', '@HOST@'] };
  const cluster = await startCluster({
    settings: { group: { electionMs: 1000 } },
    settingsOf: (_directory, host) => (host === 'b' ? { fencing } : {}),
  });
  t.after(() => cluster.stop());
  const prints = async (host: string, command: string, expected: RegExp): Promise<void> => {
    const output = await dwcp(cluster, host, ...command.split(' '));
    t.diagnostic(output);
    assert.match(output, expected);
  };
  const says = (host: string, command: string, expected: RegExp) =>
    until(
      async () => expected.test(await dwcp(cluster, host, ...command.split(' '))),
      `${expected}`,
    );

  await says(
    'c',
    'status',
    /only some hosts know how to fence.*\nfencing\.afterMs \(2 min\) is overridden in the file of b \(30 s\)/s,
  );
  await prints(
    'c',
    'config set fencing.afterMs 60s',
    /^0 .* is 1 min in the cluster\n.* b \(30 s\)/,
  );
  await prints('a', 'config set migrations.maxBandwidth 1MiB/s', /^0 .* is 1\.0 MiB\/s /);
  await prints('a', 'config set shutdown.vms migrate', /^0 /);
  await prints('a', 'config unset shutdown.vms', /^0 .* is stop in the cluster, the default/);
  await prints('a', 'config set failover.leaseMs 5', /^2 .*from 2000 to 600000/s);
  await prints('a', 'config set fencing.command /bin/true', /^2 .*programs are never kept/);
  await prints('a', 'config get fencing.after', /^2 .*Did you mean fencing\.afterMs\?/s);
  await settled(cluster);
  await prints(
    'b',
    'config get',
    /afterMs +30 s +this host's file.*vms +stop +default.*1\.0 MiB\/s +cluster/s,
  );

  await Promise.all(['a', 'b', 'c'].map(cluster.crash));
  await cluster.restart('a');
  const kept = /^0 {"key":"fencing.afterMs","value":60000,"source":"cluster"/;
  await prints('a', 'config get fencing.afterMs --json', kept);
  await prints('a', 'group recover --host-is-fenced', /^0 recovered/);
  await says('a', 'config get fencing.afterMs --json', kept);
});
