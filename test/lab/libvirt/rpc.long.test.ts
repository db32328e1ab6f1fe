/** The RPC client and the keeper, against a real libvirtd. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SOCKET } from '../../../bench/libvirt/cluster/host.ts';
import { withLibvirtCluster } from '../../../bench/libvirt/cluster/lab.ts';
import { libvirtDaemon } from '../../../src/hypervisors/libvirt/real/daemon.ts';
import {
  type LibvirtConnection,
  MIGRATE_FLAGS,
  type ProcessId,
  XML_FLAGS,
} from '../../../src/ports/libvirt/daemon.ts';
import type { Completion } from '../../../src/util/errors.ts';
import { until } from '../../util/until.ts';

const ask = <T>(call: (done: Completion<T>) => void): Promise<T> =>
  new Promise((resolve, reject) =>
    call((got) => (got.ok ? resolve(got.value) : reject(got.error))),
  );

test('the RPC client controls a real domain, and a migration job lasts while a helper process holds its connection open', async () => {
  await withLibvirtCluster({ hosts: ['a'], dwcp: 'none' }, async (lab) => {
    const host = lab.host('a');
    await lab.define('a', { name: 'vm1', disk: { on: 'shared' } });
    const connect = () => ask<LibvirtConnection>(libvirtDaemon(host.file(SOCKET)).connect);
    const [libvirt, migrating] = [await connect(), await connect()];
    const events: number[] = [];
    assert.ok((await ask(libvirt.version)) >= 9_000_000);
    assert.equal(await ask((done) => libvirt.lookup('other', done)), null);
    const vm = { name: 'vm1', uuid: await host.virsh('domuuid', 'vm1') };
    await ask((done) => libvirt.watchLifecycle(vm, ({ event }) => events.push(event), done));
    assert.deepEqual(await ask((done) => libvirt.list('all', done)), [vm]);
    assert.deepEqual(await ask((done) => libvirt.list('transient', done)), []);
    await ask((done) => libvirt.setAutostart(vm, true, done));
    assert.equal(await ask((done) => libvirt.autostart(vm, done)), true);
    await ask((done) => libvirt.start(vm, done));
    await host.virsh('suspend', 'vm1');
    const state = () => ask((done) => libvirt.state(vm, done));
    assert.deepEqual(await state(), { state: 'paused', pausedBy: 'user' });
    await ask((done) => libvirt.resume(vm, done));
    assert.deepEqual(await ask((done) => libvirt.qmp(vm, 'query-name', {}, done)), { name: 'vm1' });
    await assert.rejects(
      ask((done) => libvirt.qmp(vm, 'nonsense', {}, done)),
      { code: 'ERR_DWCP_QMP' },
    );

    // Without the flag `unsafe`, this also shows that libvirt takes the lab's storage for shared.
    const hasJob = () => ask<boolean>((done) => libvirt.hasJob(vm, done));
    const keeper = await ask<ProcessId>((done) => migrating.startJobKeeper('test', done));
    await ask((done) =>
      migrating.beginMigration(vm, MIGRATE_FLAGS.live | MIGRATE_FLAGS.changeProtection, done),
    );
    migrating.close();
    await lab.countsOn('a', 'vm1');
    assert.equal(await hasJob(), true);
    process.kill(keeper.pid, 'SIGKILL');
    await until(async () => !(await hasJob()), 'the job ends with the keeper');

    const xml = await ask<string>((done) => libvirt.xml(vm, XML_FLAGS.inactive, done));
    await ask((done) => libvirt.undefine(vm, done));
    assert.equal(await ask((done) => libvirt.isPersistent(vm, done)), false);
    await ask((done) => libvirt.destroy(vm, done));
    assert.deepEqual(await state(), { state: 'off', pausedBy: null });
    assert.deepEqual(await ask((done) => libvirt.define(xml, done)), vm);
    await until(() => events.includes(0), 'the definition is announced');
    await Promise.all([new Promise((resolve) => libvirt.onClose(resolve)), host.killDaemon()]);
    await assert.rejects(state(), { code: 'ERR_DWCP_CLOSED' });
  });
});
