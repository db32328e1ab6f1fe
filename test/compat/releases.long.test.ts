/** Hosts of release 3fe6deb and of this checkout in one group, as while operators bring in the new one host by host. */
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { test } from 'node:test';
import { TickWatch } from '../../src/cli/demo/tick-watch.ts';
import { countsOn, GUEST, PAGES, qemu } from '../integration/qemu/hosts.ts';
import { Group, HOSTS, type Host, until } from './group.ts';
import { releaseProgram } from './release.ts';
import { assertLike } from './shape.ts';

test('guests move from the release to this checkout, and back', async (context) => {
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
  const { documents } = await until('the guest reports', async () => {
    const reply = await group.ask('host-c', 'vm', 'list');
    const guests = reply.documents[0] as readonly { readonly workload: unknown }[];
    return guests[0]?.workload === null ? null : reply;
  });
  assertLike(documents[0], [{ name: '', state: '', workload: { invariantHeld: true } }]);
  const [vm] = documents[0] as readonly Record<string, Record<string, unknown>>[];
  assert.deepEqual([vm?.['name'], vm?.['workload']?.['invariantHeld']], ['vm', true]);

  // The last of them becomes new as well: the guest does not notice.
  await group.stop('host-c');
  await group.start('host-c');
  const again = await group.ask('host-c', 'vm', 'list');
  const [same] = again.documents[0] as readonly Record<string, unknown>[];
  assert.deepEqual([same?.['name'], same?.['pid']], ['vm', vm?.['pid']]);
});

test("a QEMU guest moves from the release to this checkout and back, within QEMU's stream", async (context) => {
  const program = releaseProgram();
  if (typeof program !== 'string') return context.skip(program.whyNot);
  const group = await Group.onSaved('group.tar.gz', { qemu });
  const watch = new TickWatch(HOSTS.map((host) => join(group.folder, 'data', host)));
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

  const move = async (from: Host, to: Host): Promise<Record<string, unknown>> => {
    const words = ['migrate', 'counter', '--to', to, '--max-downtime', '5000'];
    const { status, stderr, documents } = await group.ask(from, ...words);
    assert.equal(status, 0, stderr);
    const { receipt } = documents.at(-1) as { readonly receipt: Record<string, unknown> };
    assert.deepEqual([receipt['comparedPages'], receipt['differentPages']], [PAGES, 0]);
    await countsOn(watch, 10);
    return receipt;
  };
  await move('host-a', 'host-b');
  const back = await move('host-b', 'host-a');
  assert.equal(back['memory'], 'stream');
  assert.match(String(back['memoryReason']), /its release is older|direct-memory is off/);
});
