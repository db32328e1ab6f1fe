import assert from 'node:assert/strict';
import { test } from 'node:test';
import { until } from '../util/until.ts';
import { Group, HOSTS, type Host } from './group.ts';
import { releaseProgram } from './release.ts';

test('after a rolling upgrade from release 5b17db69, the cluster knows which VMs should run, and starts no stopped VM', async (context) => {
  const program = releaseProgram('5b17db69');
  if (typeof program !== 'string') return context.skip(program.whyNot);
  const group = await Group.fresh();
  context.after(() => group.close());
  const must = async (line: string, host: Host = 'host-a') => {
    const { status, stderr, documents } = await group.ask(host, ...line.split(' '));
    assert.equal(status, 0, stderr);
    return documents.at(-1);
  };
  const clusterOf = async (host: Host) => (await group.status(host)).group.cluster;
  const running = async () => (await group.status('host-a')).guests;
  const kill = async (vm: string) => {
    const pid = (await running()).find(({ name }) => name === vm)?.pid ?? assert.fail(vm);
    process.kill(pid, 'SIGKILL');
    await until(async () => (await running()).every((each) => each.pid !== pid), `${vm} ends`);
  };
  const upgrade = async (host: Host, rest: string) => {
    await group.stop(host);
    await group.start(host);
    await until(async () => (await clusterOf(host))?.upgradeWaitsFor.join() === rest, rest);
  };
  await Promise.all(HOSTS.map((host) => group.start(host, program)));
  await group.gathered();
  const identity = await until(async () => (await clusterOf('host-a'))?.identity, 'an identity');
  for (const vm of ['web', 'stopped', 'ended', 'plain']) {
    await must(`vm define ${vm} --memory-guest 16MiB${vm === 'plain' ? '' : ' --autostart'}`);
    await must(`vm start ${vm} --on host-a`);
  }
  await must('vm stop stopped');
  await kill('ended');

  await upgrade('host-a', 'host-b,host-c');
  await kill('plain');
  await kill('web');
  await until(async () => (await running()).length > 0, 'web restarts in the mixed cluster');
  await upgrade('host-b', 'host-c');
  await upgrade('host-c', '');

  await until(
    async () => JSON.stringify(await must('vm list --all', 'host-c')).includes('crashed on host-a'),
    'another host knows that plain should run',
  );
  assert.deepEqual(
    (await running()).map(({ name }) => name),
    ['web'],
  );
  const cluster = await clusterOf('host-b');
  assert.deepEqual([cluster?.identity, cluster?.disagreeing], [identity, []]);
  await group.stop('host-a');
  assert.match(JSON.stringify(await group.refusedStart('host-a', program)), /ERR_DWCP_CORRUPT/);
});
