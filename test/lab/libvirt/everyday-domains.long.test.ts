/** Domains as people have them: with pool volumes, snapshots, clones and any name. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type LibvirtCluster, withLibvirtCluster } from '../../../bench/libvirt/cluster/lab.ts';
import { until } from '../../util/until.ts';

test('domains with common libvirt features', async (t) => {
  const settings = { libvirt: { sharedRam: true } };
  await withLibvirtCluster({ hosts: ['a', 'b'], settings }, async (lab) => {
    await t.test(
      'a domain keeps its snapshots and checkpoints through cancelled and completed migrations',
      () => withSnapshots(lab),
    );
    await t.test('a domain whose name libvirt escapes migrates with a copied pool volume', () =>
      withVolume(lab),
    );
    await t.test('a domain does not start while a clone on another host writes to its disk', () =>
      withClone(lab),
    );
  });
});

async function withSnapshots(lab: LibvirtCluster): Promise<void> {
  const [a, b] = [lab.host('a'), lab.host('b')];
  await lab.launch('a', { name: 'vm1', disk: { on: 'shared', format: 'qcow2' } });
  await a.virsh('snapshot-create-as vm1 z; snapshot-create-as vm1 y; snapshot-current vm1 z');
  await a.virsh('checkpoint-create-as vm1 monday; checkpoint-create-as vm1 friday');
  await lab.client('a').adoptDomain({ name: 'vm1', sharedDisks: [lab.shared] });
  const list =
    'snapshot-list vm1 --parent; checkpoint-list vm1 --parent; snapshot-current vm1 --name';
  const before = await a.virsh(list);
  const isListedOn = (host: typeof a) =>
    until(
      async () => (await host.virsh(list).catch(() => '')) === before,
      `${host.name} lists them`,
      { everyMs: 200 },
    );

  await lab.dwcp('a', 'migrate', 'vm1', '--to', 'b', '--check');
  assert.equal(await a.virsh(list), before);
  // Compressed, this guest would arrive before its migration is cancelled.
  await lab.client('a').setLinkMode('b', 'datacenter');
  let id = '';
  const migration = lab
    .client('a')
    .migrate('vm1', { to: 'b', maxBandwidth: 65_536 }, ({ phase, migrationId }) => {
      if (phase === 'precopy') id = migrationId;
    });
  await Promise.race([until(() => id, 'pages travel'), migration]);
  await Promise.all([assert.rejects(migration), lab.client('a').cancel(id)]);
  await isListedOn(a);
  await until(async () => (await b.virsh('list', '--all', '--name')) === '', 'b drops its copy');

  await lab.client('a').migrate('vm1', { to: 'b' }, () => {});
  await isListedOn(b);
  // libvirt takes the size from the checkpoint's bitmap.
  assert.match(await b.virsh('checkpoint-dumpxml vm1 monday --size'), /size='[1-9]/);
  await lab.client('b').migrate('vm1', { to: 'a' }, () => {});
  await isListedOn(a);
  // QEMU reverts no disk that has a checkpoint.
  await a.virsh('checkpoint-delete vm1 monday --children');
  await a.virsh('snapshot-revert vm1 y');
  await a.virsh('destroy vm1');
}

async function withVolume(lab: LibvirtCluster): Promise<void> {
  const [a, b] = [lab.host('a'), lab.host('b')];
  const name = `R&D, Anna's ${'試'.repeat(30)}`;
  for (const host of [a, b])
    await host.virsh('pool-create-as own dir --target /var/lib/libvirt/images/own --build');
  await a.virsh('vol-create-as own data 16M --format qcow2');
  const devices = `<disk type='volume'><driver type='qcow2'/><source pool='own' volume='data'/><target dev='vdb'/></disk>`;
  await lab.define('a', { name: 'vm2', devices });
  await a.virsh('domrename', 'vm2', name);
  await a.virsh('start', name);
  await lab.client('a').adoptDomain({ name });
  await lab.dwcp('a', 'migrate', name, '--to', 'b', '--disks', 'auto');
  assert.match(await b.virsh('dumpxml', '--inactive', name), /<source pool='own' volume='data'\/>/);
  await lab.client('b').stopVm(name, true);
}

async function withClone(lab: LibvirtCluster): Promise<void> {
  const [a, b] = [lab.host('a'), lab.host('b')];
  await lab.define('b', { name: 'vm3', disk: { on: 'shared' } });
  await a.run('ln', '-s', 'vm3.raw', `${lab.shared}/clone.raw`);
  await lab.launch('a', { name: 'clone', disk: { on: 'shared' } });
  await lab.client('b').adoptDomain({ name: 'vm3', sharedDisks: [lab.shared] });
  const refusal = /the domain "clone" .* on "a" writes to its disk/;
  await assert.rejects(lab.client('b').startVm('vm3', 'b'), refusal);
  await assert.rejects(b.virsh('start', 'vm3'), refusal);
  await a.virsh('destroy', 'clone');
  await lab.client('b').startVm('vm3', 'b');
  await assert.rejects(a.virsh('start', 'clone'), /has the disk .* of the cluster's VM "vm3"/);
}
