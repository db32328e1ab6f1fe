/** Three real agents of 0.4.0 are upgraded to this checkout one by one, while their VMs run. */
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { previousRelease } from '../../bench/previous-release.ts';
import { actorsOf } from '../../src/actors/assembly/node-actors.ts';
import { TickWatch } from '../../src/lab/tick-watch.ts';
import type { VmSpec } from '../../src/ports/vms.ts';
import { countsOn, GUEST, qemu } from '../integration/qemu/counter.ts';
import { until } from '../util/until.ts';
import { Group, type Host } from './group.ts';

const PRIVATE = GUEST.map((arg) =>
  arg
    .replace(/^memory-backend-memfd.*/, 'memory-backend-ram,id=mem0,size=64M')
    .replace('@RUN@/serial', '@RUN@/private-serial'),
);
/** Each VM's definition, and the data path that every migration of it must take. */
const VMS: Readonly<Record<string, readonly [VmSpec, string]>> = {
  shared: [{ kind: 'qemu', args: GUEST, sharedDisks: [], localDisks: [] }, 'direct'],
  private: [{ kind: 'qemu', args: PRIVATE, sharedDisks: [], localDisks: [] }, 'stream'],
  test: [{ kind: 'memory', memoryBytes: 2 ** 24, dirtyBytesPerSec: 2 ** 20 }, 'direct'],
};
const NUMBERS = { parse: Number };
const PATIENT = { timeoutMs: 60_000 };

function withSharedDisk(file: string): VmSpec {
  const machine = GUEST.map((arg) => arg.replace('@RUN@/serial', '@RUN@/unwatched-serial'));
  const args = [...machine, '-drive', `if=virtio,format=raw,file=${file}`];
  return { kind: 'qemu', args, sharedDisks: [file], localDisks: [] };
}

test('a cluster of 0.4.0 is upgraded host by host into format 7, while its VMs run and migrate in both directions', async (t) => {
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
  const restart = async (host: Host, release?: string): Promise<void> => {
    const before = await processesOn(host);
    await group.stop(host);
    await group.start(host, release);
    await group.gathered();
    assert.deepEqual(await processesOn(host), before);
  };
  const awaitedHosts = async () => (await group.status('host-a')).group.cluster.upgradeWaitsFor;
  /** `asked` passes each request on to the host that has the VM. */
  const migrateAll = async (asked: Host, to: Host): Promise<void> => {
    for (const [vm, [, memory]] of Object.entries(VMS)) {
      // A limit makes the link encode, so that each release reads the other's deltas.
      const limit = vm === 'test' ? { maxBandwidth: 2 ** 24 } : {};
      const receipt = await group.ask(asked, (client) =>
        client.migrate(vm, { to, maxDowntimeMs: 5000, ...limit }, () => {}),
      );
      if (vm === 'test') assert.ok(receipt.deltaPages > 0, `deltas to ${to}`);
      assert.deepEqual([vm, receipt.verified, receipt.memory], [vm, true, memory]);
    }
    await Promise.all(watches.map((watch) => countsOn(watch, 3)));
  };
  /** Starts a VM with a shared disk on `first`, and migrates and stops it. Another host is asked each time. */
  const runThrough = async (first: Host, second: Host): Promise<void> => {
    assert.equal(await group.ask(second, (client) => client.startVm('disk', first)), first);
    await group.ask(second, (client) => client.migrate('disk', { to: second }, () => {}));
    assert.equal(await group.ask(first, (client) => client.stopVm('disk', true)), second);
  };

  await Promise.all([group.start('host-a', old), group.start('host-b', old)]);
  const writer = await group.embed('host-c', old);
  const revision = await writer.documents('notes', NUMBERS).put('x', 7, PATIENT);
  const { identity } = writer.group().cluster;
  await writer.settings.set('shutdown.vms', 'migrate');
  await writer.stop();
  await group.start('host-c', old);
  await group.gathered();
  for (const [vm, [spec]] of Object.entries(VMS)) {
    await group.ask('host-a', (client) => client.defineVm(vm, spec));
    await group.ask('host-a', (client) => client.startVm(vm, 'host-a'));
  }
  const disk = join(group.directory, 'disk.raw');
  writeFileSync(disk, Buffer.alloc(2 ** 20, 'data'));
  await group.ask('host-a', (client) => client.defineVm('disk', withSharedDisk(disk)));
  await Promise.all(watches.map((watch) => watch.ready()));

  await restart('host-a');
  await runThrough('host-a', 'host-b');
  await runThrough('host-b', 'host-a');
  await migrateAll('host-c', 'host-b');
  await migrateAll('host-a', 'host-a');
  await migrateAll('host-a', 'host-c');
  await restart('host-b');
  await until(async () => (await awaitedHosts()).join() === 'host-c', 'only host-c is awaited');
  // Until the last host is upgraded, any host can return.
  await restart('host-b', old);
  await restart('host-b');
  await restart('host-c');
  await until(async () => (await awaitedHosts()).length === 0, 'the new data format');
  await migrateAll('host-c', 'host-b');

  await group.stop('host-a');
  await assert.rejects(group.embed('host-a', old), {
    code: 'ERR_DWCP_CORRUPT',
    hint: /written by another version of dwcp/,
  });
  await using reader = await group.embed('host-a');
  const notes = await reader.documents('notes', NUMBERS).list(PATIENT);
  assert.deepEqual(notes, [{ name: 'x', value: 7, revision }]);
  await until(() => reader.owners().every(({ owner }) => owner === 'host-b'), 'the owners');
  assert.equal(reader.owners().length, Object.keys(VMS).length);
  assert.equal(reader.settings.list().find(({ key }) => key === 'shutdown.vms')?.value, 'migrate');
  assert.equal(actorsOf(reader).log.machine.format.number, 7);
  const { cluster } = reader.group();
  assert.deepEqual([cluster.identity, cluster.disagreeing], [identity, []]);
});
