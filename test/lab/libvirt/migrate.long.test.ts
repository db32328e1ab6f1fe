/** A libvirt domain migrates on both data paths, and an abort leaves it as it was. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { withLibvirtCluster } from '../../../bench/libvirt/cluster/lab.ts';
import { until } from '../../util/until.ts';

test('a domain migrates, stays paused if it was, and survives an abort', async (t) => {
  await withLibvirtCluster({ hosts: ['a', 'b'] }, async (lab) => {
    const migrate = async (from: string, vm: string, to: string, ...flags: string[]) =>
      JSON.parse(await lab.dwcp(from, 'migrate', vm, '--to', to, '--json', ...flags));
    const listed = async (host: string) => await lab.host(host).virsh('list', '--all', '--name');
    for (const plan of [{ name: 'stream' }, { name: 'direct', sharedRam: 'file' }] as const) {
      const { name } = plan;
      await lab.launch('a', plan);
      await lab.client('a').adoptDomain({ name, sharedDisks: [] });
      const receipt = await lab.client('a').migrate(name, { to: 'b' }, () => {});
      t.diagnostic(JSON.stringify(receipt));
      assert.deepEqual([receipt.memory, receipt.verified], [name, true]);
      await lab.countsOn('b', name);
      assert.doesNotMatch(await listed('a'), new RegExp(name));
      assert.match(await lab.host('b').virsh('dominfo', name), /Persistent: +yes/);

      await lab.host('b').virsh('suspend', name);
      await lab.client('b').migrate(name, { to: 'a' }, () => {});
      assert.equal(await lab.host('a').virsh('domstate', name), 'paused');
      await lab.host('a').virsh('resume', name);
      await lab.countsOn('a', name);
      assert.deepEqual(lab.repeatedTicks(name), []);
    }

    await lab.dwcp('a', 'migrate', 'direct', '--to', 'b', '--check');
    assert.equal(await listed('b'), '');
    const held = migrate('a', 'direct', 'b', '--hold').catch(() => null);
    const isHeld = async () => /held/.test(await lab.dwcp('a', 'migrations'));
    await until(isHeld, 'the migration is held', { everyMs: 500 });
    await lab.dwcp('a', 'cancel', 'direct');
    await held;
    await until(async () => (await listed('b')) === '', 'the destination QEMU is gone');
    const job = () => lab.host('a').virsh('domjobinfo', 'direct');
    await until(async () => /None/.test(await job()), "libvirt's job has ended");
    await lab.countsOn('a', 'direct');
  });
});
