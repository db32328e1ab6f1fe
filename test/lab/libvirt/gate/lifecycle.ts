/** Operators go on using virsh on an adopted domain, and the cluster follows. */
import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { imageOf } from '../../../../bench/libvirt/cluster/domains.ts';
import type { LibvirtCluster } from '../../../../bench/libvirt/cluster/lab.ts';
import { until } from '../../../util/until.ts';

const SECRET = 'sesame42';
const PLAN = {
  name: 'vm1',
  disk: { on: 'shared', format: 'qcow2' },
  devices: `<graphics type='vnc' passwd='${SECRET}'/>`,
} as const;

export async function followsVirsh(lab: LibvirtCluster): Promise<void> {
  const [a, b, c] = [lab.host('a'), lab.host('b'), lab.host('c')];
  const cluster = lab.client('c');
  const ownerIs = (host: string | null) =>
    until(async () => (await cluster.definedVms())[0]?.owner === host, `the owner is ${host}`);
  await lab.launch('a', PLAN);
  await a.virsh('autostart', 'vm1');
  await lab.define('b', { name: 'other' });
  const adopted = await lab.dwcp(
    'a',
    'vm',
    'adopt',
    '--libvirt',
    'vm1',
    '--shared-disk',
    lab.shared,
  );
  assert.equal(adopted, 'vm1 is now managed by dwcp (running, with autostart)');
  assert.equal(await a.virsh('list', '--autostart', '--name'), 'vm1');
  await ownerIs('a');
  assert.doesNotMatch(JSON.stringify(await cluster.definedVms()), new RegExp(SECRET));

  await lab.settled();
  const copy = `${lab.shared}/copy.xml`;
  await a.sh(`virsh dumpxml --inactive vm1 > ${copy}`);
  await assert.rejects(b.virsh('create', copy), /dwcp: "vm1" is owned by "a"/);
  await lab.killAgent('b');
  await assert.rejects(b.virsh('create', copy), /dwcp: the agent does not answer/);
  await b.virsh('start', 'other');
  await lab.startAgent('b');
  await lab.settled();
  await a.restartDaemon();
  await lab.countsOn('a', 'vm1');

  const saved = `${lab.shared}/vm1.saved`;
  await a.virsh('destroy vm1; start vm1; destroy vm1; start vm1');
  await a.virsh('save', 'vm1', saved);
  await assert.rejects(b.virsh('restore', saved), /dwcp: "vm1"/);
  await a.virsh('restore', saved);
  await a.virsh('managedsave', 'vm1');
  await ownerIs(null);
  await lab.settled();
  await assert.rejects(cluster.startVm('vm1', 'b'), /has its saved memory on "a"/);
  await a.virsh('start', 'vm1');
  await until(async () => (await lab.client('a').guests()).length === 1, 'a manages it');
  // A VM is listed before its record is on disk, and autostart needs that record.
  await until(() => existsSync(a.file('/var/lib/dwcp/a/guest/vm1')), 'a has recorded it');
  await lab.powerOff('a');
  await lab.powerOn('a');
  await until(async () => (await lab.client('a').guests()).length === 1, 'autostart has run');
  await cluster.stopVm('vm1', true);
  assert.equal(await a.virsh('domstate', 'vm1'), 'shut off');
  await assert.rejects(b.virsh('create', copy), /last ran on another host/);

  await a.virsh('desc', 'vm1', '--config', 'edited a moment ago');
  await cluster.startVm('vm1', 'b');
  assert.equal(await b.virsh('desc', 'vm1'), 'edited a moment ago');
  assert.match(await b.virsh('dumpxml', '--security-info', 'vm1'), new RegExp(SECRET));
  await until(async () => (await a.virsh('list', '--all', '--name')) === '', 'a drops its copy');

  await lab.killAgent('b');
  await b.virsh('snapshot-create-as', 'vm1', 'unseen', '--disk-only', '--no-metadata');
  await lab.powerOff('b');
  await lab.settled(['a', 'c']);
  await until(() => cluster.claim('vm1', {}).catch(() => null), 'c claims the VM');
  await assert.rejects(cluster.startVm('vm1', 'c'), /vm1\.unseen is a snapshot on top of/);
  const image = imageOf(PLAN);
  await c.run('sed', '-i', `s|${image}|${lab.shared}/vm1.unseen|`, copy);
  await ownerIs(null);
  await until(async () => {
    await c.virsh('define', copy);
    const options = { name: 'vm1', disksAreCurrent: true };
    return await cluster.adoptDomain(options).then(
      () => true,
      () => false,
    );
  }, 'the definition is replaced');
  await cluster.startVm('vm1', 'c');
  assert.match(await c.virsh('domblklist', 'vm1'), /vm1\.unseen/);

  await cluster.releaseGuest('vm1');
  assert.deepEqual(await cluster.definedVms(), []);
  assert.equal(await c.virsh('list', '--autostart', '--name'), 'vm1');
}
