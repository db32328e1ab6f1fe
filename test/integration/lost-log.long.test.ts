/** An agent that can no longer write its log exits, so that its supervisor can restart it. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import type { DemoCluster } from '../../src/lab/cluster.ts';
import { clientOf, startCluster } from '../util/cluster.ts';
import { until } from '../util/until.ts';

let cluster: DemoCluster;

before(async () => {
  cluster = await startCluster({ settings: { log: { level: 'warn' } } });
  await clientOf(cluster, 'c').startGuest('memory', 'vm', { memoryBytes: 8 * 2 ** 20 });
});

after(() => cluster.stop());

function configOf(node: string): string {
  return join(cluster.directory, `${node}.yaml`);
}

function agentPid(node: string): number {
  const pid = readdirSync('/proc').find((entry) => {
    return (
      /^\d+$/.test(entry) && commandLine(entry).endsWith(`agent --json --config ${configOf(node)} `)
    );
  });
  assert.ok(pid !== undefined, `the agent of ${node} runs`);
  return Number(pid);
}

/** Empty if the process has exited meanwhile. */
function commandLine(pid: string): string {
  try {
    return readFileSync(`/proc/${pid}/cmdline`, 'utf8').replaceAll('\0', ' ');
  } catch {
    return '';
  }
}

async function guestOperations(): Promise<number> {
  // An agent lists a guest before the guest's first report.
  await until(
    async () => (await clientOf(cluster, 'c').guests())[0]?.workload != null,
    'the guest reports',
  );
  const guest = (await clientOf(cluster, 'c').guests()).find(({ name }) => name === 'vm');
  assert.equal(guest?.state, 'running');
  return guest.workload?.operations ?? 0;
}

test('an agent that cannot write its consensus log exits, its VM keeps running, and a restart manages it again', async () => {
  const before = await guestOperations();
  const ended = cluster.waitForExit('c');
  // Stop the agent's files from growing, as on a full disk.
  execFileSync('prlimit', ['--pid', String(agentPid('c')), '--fsize=1:1']);
  for (const name of ['one', 'two', 'three']) {
    await clientOf(cluster, 'a').startGuest('memory', name, { memoryBytes: 2 ** 20 });
  }
  await ended;
  await cluster.restart('c');
  await until(async () => (await guestOperations()) > before, 'the guest works on');
  await until(
    async () => (await clientOf(cluster, 'c').status()).group.voters.length > 0,
    'c reads its log',
  );
  const { group } = await clientOf(cluster, 'c').status();
  assert.deepEqual(group.voters, ['a', 'b', 'c']);
});
