/**
 * Mixes hosts of an earlier release and of this checkout in one cluster, as during a rolling
 * upgrade.
 */
import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import type { AgentStatus } from '../../src/agent/admin/status-wire.ts';
import { TickWatch } from '../../src/lab/tick-watch.ts';
import { countsOn, GUEST, PAGES, qemu } from '../integration/qemu/counter.ts';
import { until } from '../util/until.ts';
import { Group, HOSTS, type Host } from './group.ts';
import { releaseProgram } from './release.ts';
import { assertLike } from './shape.ts';

test("a VM migrates from the earlier release to this version and back, and survives its host's upgrade", async (context) => {
  const program = releaseProgram();
  if (typeof program !== 'string') return context.skip(program.whyNot);
  const group = await Group.onSaved('group.tar.gz');
  context.after(() => group.close());
  const isOld = (host: Host) => host !== 'host-b';
  await Promise.all(HOSTS.map((host) => group.start(host, isOld(host) ? program : undefined)));
  await group.gathered();

  await group.guest('host-a', 'vm');
  for (const [from, to] of [
    ['host-a', 'host-b'],
    ['host-b', 'host-c'],
  ] as const) {
    const { status, stderr, documents } = await group.ask(from, 'migrate', 'vm', '--to', to);
    assert.equal(status, 0, stderr);
    const { receipt } = documents.at(-1) as { readonly receipt: Record<string, unknown> };
    assert.deepEqual([receipt['verified'], receipt['differentPages']], [true, 0]);
  }
  // An agent lists a guest before the guest's first report.
  const { documents } = await until(async () => {
    const reply = await group.ask('host-c', 'vm', 'list');
    const guests = reply.documents[0] as readonly { readonly workload: unknown }[];
    return guests[0]?.workload === null ? null : reply;
  }, 'the guest reports');
  assertLike(documents[0], [{ name: '', state: '', workload: { invariantHeld: true } }]);
  const [vm] = documents[0] as readonly Record<string, Record<string, unknown>>[];
  assert.deepEqual([vm?.['name'], vm?.['workload']?.['invariantHeld']], ['vm', true]);

  // Upgrade the last host too. Its guest must keep running.
  await group.stop('host-c');
  await group.start('host-c');
  const again = await group.ask('host-c', 'vm', 'list');
  const [same] = again.documents[0] as readonly Record<string, unknown>[];
  assert.deepEqual([same?.['name'], same?.['pid']], ['vm', vm?.['pid']]);
});

test("a QEMU VM migrates from the earlier release to this version and back, over QEMU's migration stream", async (context) => {
  const program = releaseProgram();
  if (typeof program !== 'string') return context.skip(program.whyNot);
  const group = await Group.onSaved('group.tar.gz', { qemu });
  const watch = new TickWatch(HOSTS.map((host) => join(group.directory, 'data', host)));
  context.after(() => {
    watch.close();
    return group.close();
  });
  await Promise.all(
    HOSTS.map((host) => group.start(host, host === 'host-b' ? undefined : program)),
  );
  await group.gathered();
  await group.startGuest('host-a', 'qemu', 'counter', { args: GUEST });
  await watch.ready();

  const migrate = async (from: Host, to: Host): Promise<Record<string, unknown>> => {
    const args = ['migrate', 'counter', '--to', to, '--max-downtime', '5000'];
    const { status, stderr, documents } = await group.ask(from, ...args);
    assert.equal(status, 0, stderr);
    const { receipt } = documents.at(-1) as { readonly receipt: Record<string, unknown> };
    assert.deepEqual([receipt['comparedPages'], receipt['differentPages']], [PAGES, 0]);
    await countsOn(watch, 10);
    return receipt;
  };
  await migrate('host-a', 'host-b');
  const back = await migrate('host-b', 'host-a');
  assert.equal(back['memory'], 'stream');
  assert.match(String(back['memoryReason']), /its release is older|direct-memory is off/);
});

test('a cluster on release 35eca741 is upgraded host by host while VMs run, and a downgrade is then refused', async (context) => {
  const program = releaseProgram('35eca741');
  if (typeof program !== 'string') return context.skip(program.whyNot);
  const group = await Group.fresh();
  context.after(() => group.close());
  const must = async (host: Host, ...args: readonly string[]): Promise<unknown> => {
    const { status, stderr, documents } = await group.ask(host, ...args);
    assert.equal(status, 0, stderr);
    return documents.at(-1);
  };
  const statusOnce = (host: Host, what: string, holds: (status: AgentStatus) => boolean) =>
    until(() => group.status(host).then((status) => (holds(status) ? status : null)), what);
  const upgrade = async (host: Host): Promise<void> => {
    await group.stop(host);
    await group.start(host);
  };
  await Promise.all(HOSTS.map((host) => group.start(host, program)));
  await group.gathered();
  for (const vm of ['off', 'web']) {
    await must('host-a', 'vm', 'define', vm, '--memory-guest', '16MiB', '--dirty-rate', '4KiB/s');
  }
  await must('host-a', 'vm', 'start', 'web', '--on', 'host-a');
  await must('host-a', 'migrate', 'web', '--to', 'host-b');
  await group.guest('host-c', 'db');
  const vmsOf = ({ guests }: AgentStatus) =>
    guests.map(({ name, pid, epoch, state }) => [name, pid, epoch, state]);
  const before = await Promise.all(HOSTS.map((host) => group.status(host)));

  for (const [at, host] of HOSTS.slice(0, -1).entries()) {
    await upgrade(host);
    const rest = HOSTS.slice(at + 1).join();
    const { group: view } = await statusOnce(
      host,
      `the upgrade waits for ${rest}`,
      (status) => status.group.cluster?.upgradeWaitsFor.join() === rest,
    );
    assert.equal(view.cluster?.identity, null);
  }
  // The last host on the old release can still read the log entries that the upgraded hosts write.
  await must('host-a', 'vm', 'define', 'late', '--memory-guest', '16MiB');
  assert.equal((await group.status('host-a')).group.cluster?.identity, null);
  await upgrade('host-c');

  const after = await Promise.all(
    HOSTS.map((host) =>
      statusOnce(host, `${host} has the identity`, (status) =>
        Boolean(status.group.cluster?.identity),
      ),
    ),
  );
  assert.equal(new Set(after.map((status) => status.group.cluster?.identity)).size, 1);
  assert.deepEqual(after.map(vmsOf), before.map(vmsOf));
  for (const { owners } of after) assert.deepEqual(owners, before[2]?.owners);
  await must('host-b', 'vm', 'start', 'off', '--on', 'host-b');
  await must('host-c', 'migrate', 'db', '--to', 'host-b');
  assert.deepEqual((await group.status('host-b')).group.cluster?.disagreeing, []);

  await group.stop('host-a');
  assert.match(JSON.stringify(await group.refusedStart('host-a', program)), /ERR_DWCP_CORRUPT/);
  rmSync(join(group.directory, 'data/host-a'), { recursive: true });
  await group.start('host-a', program);
  for (const host of ['host-a', 'host-b'] as const) {
    await statusOnce(host, `${host} says why there is no link`, ({ peers }) =>
      peers.some(({ problem }) =>
        problem?.message.includes('"host-a" runs a release before 0.2.0'),
      ),
    );
  }
  assert.equal((await group.status('host-a')).group.appliedIndex, 0);
});
