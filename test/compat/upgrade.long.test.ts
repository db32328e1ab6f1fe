/** Three real agents of 0.3.0 are upgraded to this checkout one by one, while their VMs run. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { MigrationReceipt } from '../../src/api.ts';
import { TickWatch } from '../../src/lab/tick-watch.ts';
import { countsOn, GUEST, qemu } from '../integration/qemu/counter.ts';
import { until } from '../util/until.ts';
import { Group, type Host } from './group.ts';
import { previousRelease } from './release.ts';

const PRIVATE = GUEST.map((arg) =>
  arg
    .replace(/^memory-backend-memfd.*/, 'memory-backend-ram,id=mem0,size=64M')
    .replace('@RUN@/serial', '@RUN@/private-serial'),
);
/** Each VM's definition, and the data path that every migration of it must take. */
const VMS = {
  shared: { definition: ['--', ...GUEST], memory: 'direct' },
  private: { definition: ['--', ...PRIVATE], memory: 'stream' },
  test: { definition: ['--memory-guest', '16MiB', '--dirty-rate', '1MiB/s'], memory: 'direct' },
} as const;
const NUMBERS = { parse: Number };
const PATIENT = { timeoutMs: 60_000 };

test('a cluster of 0.3.0 is upgraded host by host, while its VMs run and migrate in both directions', async (t) => {
  const old = previousRelease();
  if (typeof old !== 'string') return t.skip(old.whyNot);
  const group = await Group.fresh({ qemu });
  const watches = ['serial', 'private-serial'].map(
    (name) => new TickWatch([], () => group.runFiles(name)),
  );
  t.after(() => {
    for (const watch of watches) watch.close();
    return group.close();
  });

  const processesOn = async (host: Host) =>
    (await group.status(host)).guests.map(({ name, pid, epoch }) => [name, pid, epoch]).sort();
  const upgrade = async (host: Host): Promise<void> => {
    const before = await processesOn(host);
    await group.stop(host);
    await group.start(host);
    await group.gathered();
    assert.deepEqual(await processesOn(host), before);
  };
  /** `asked` passes each request on to the host that has the VM. */
  const migrateAll = async (asked: Host, to: Host): Promise<void> => {
    for (const [vm, { memory }] of Object.entries(VMS)) {
      const result = await group.must(asked, 'migrate', vm, '--to', to, '--max-downtime', '5000');
      const { receipt } = result as { readonly receipt: MigrationReceipt };
      assert.deepEqual([vm, receipt.verified, receipt.memory], [vm, true, memory]);
    }
    await Promise.all(watches.map((watch) => countsOn(watch, 3)));
  };

  await Promise.all([group.start('host-a', old), group.start('host-b', old)]);
  const writer = await group.embed('host-c', old);
  const revision = await writer.documents('notes', NUMBERS).put('x', 7, PATIENT);
  const { identity } = writer.group().cluster;
  await writer.stop();
  await group.start('host-c', old);
  await group.gathered();
  for (const [vm, { definition }] of Object.entries(VMS)) {
    await group.must('host-a', 'vm', 'define', vm, ...definition);
    await group.must('host-a', 'vm', 'start', vm, '--on', 'host-a');
  }
  await Promise.all(watches.map((watch) => watch.ready()));

  await upgrade('host-a');
  await migrateAll('host-c', 'host-b');
  await migrateAll('host-a', 'host-a');
  await migrateAll('host-a', 'host-c');
  await upgrade('host-b');
  await upgrade('host-c');
  await migrateAll('host-c', 'host-b');

  await group.stop('host-a');
  await using reader = await group.embed('host-a');
  const notes = await reader.documents('notes', NUMBERS).list(PATIENT);
  assert.deepEqual(notes, [{ name: 'x', value: 7, revision }]);
  await until(() => reader.owners().every(({ owner }) => owner === 'host-b'), 'the owners');
  assert.equal(reader.owners().length, Object.keys(VMS).length);
  const { cluster } = reader.group();
  assert.deepEqual([cluster.identity, cluster.disagreeing], [identity, []]);
});
