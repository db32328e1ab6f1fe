/** Hosts of release 3fe6deb and of this checkout in one group, as while operators bring in the new one host by host. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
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
