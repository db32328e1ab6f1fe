/** What appears in libvirt on stock hosts, and what stays behind there, with `libvirt.adopt` on. */
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { LOCAL_IMAGES } from '../../../bench/libvirt/cluster/host.ts';
import { LibvirtCluster } from '../../../bench/libvirt/cluster/lab.ts';
import { keepsWriting, makeImage } from '../../../bench/libvirt/cluster/virt-install.ts';
import type { UnmanagedDomain } from '../../../src/ports/domains.ts';
import { until } from '../../util/until.ts';

const lab: LibvirtCluster = new LibvirtCluster({
  dwcp: 'checkout',
  settings: { libvirt: { allow: { subnets: ['203.0.113.0/24'] } } },
});
before(async () => {
  await lab.start();
  await lab.dwcp('a', 'config', 'set', 'storage.shared', `${lab.shared},${LOCAL_IMAGES}`);
  await lab.dwcp('a', 'config', 'set', 'libvirt.adopt', 'true');
});
after(() => lab.stop());

const vmOf = async (name: string) =>
  (await lab.client('c').clusterVms()).find((vm) => vm.name === name && vm.isDefined);
const untilAdopted = (name: string) =>
  until(() => vmOf(name), `${name} is adopted`, { everyMs: 500 });

async function untilListed(name: string, reason: RegExp): Promise<UnmanagedDomain> {
  const find = async () => {
    const { json } = await lab.client('c').call('listReportedDomains', {});
    const domains: readonly UnmanagedDomain[] = JSON.parse(json);
    return domains.find((each) => each.name === name && reason.test(each.reason));
  };
  return await until(find, `${name} is listed with ${reason}`, { everyMs: 500 });
}

test("an installer's boot is adopted with its console, and so is a clone", async () => {
  const [a, image] = [lab.host('a'), `${lab.shared}/web.qcow2`];
  await makeImage(a, image);
  await a.run('truncate', '-s', '1M', `${lab.shared}/installer.iso`);
  await a.run(
    ...['virt-install', '--name', 'web', '--memory', '128', '--osinfo', 'debian11'],
    ...[
      '--cdrom',
      `${lab.shared}/installer.iso`,
      '--disk',
      image,
      '--graphics',
      'vnc',
      '--noautoconsole',
    ],
  );
  await untilAdopted('web');
  await until(async () => (await vmOf('web'))?.consoles, 'its console is known');
  assert.match(await lab.dwcp('a', 'vm', 'list'), /web .* vnc:\/\/127.0.0.1:5900/);
  assert.match(await lab.dwcp('c', 'events', 'web'), /libvirt.adopt is on/);
  // virt-install does this when the installer has ended.
  await a.run('virsh', 'destroy', 'web');
  await a.run('virsh', 'start', 'web');
  await keepsWriting(a, image);
  await lab.client('c').stopVm('web', true);
  await a.run('virt-clone', '--original', 'web', '--name', 'clone', '--auto-clone');
  assert.equal((await untilAdopted('clone')).lastHost, 'a');
});

test('a snapshot follows its domain to a start on another host, and the old definition goes', async () => {
  await lab.host('a').virsh('snapshot-create-as', 'clone', 'first');
  await lab.client('c').startVm('clone', 'b');
  assert.equal(await lab.host('b').virsh('snapshot-list', 'clone', '--name'), 'first');
  await until(
    async () => !(await lab.host('a').virsh('list', '--all')).includes('clone'),
    'it is gone',
  );
});

test('a directory that is falsely declared shared lets no other host use its own file', async () => {
  const plan = { name: 'files', disk: { on: 'local' } } as const;
  await lab.define('b', plan);
  await lab.host('b').virsh('undefine', 'files');
  await lab.launch('a', plan);
  await untilAdopted('files');
  await assert.rejects(
    lab.client('a').migrate('files', { to: 'b' }, () => {}),
    /files\.\w+/,
  );
  await lab.client('c').stopVm('files', true);
  await assert.rejects(lab.client('c').startVm('files', 'b'), /is not the volume/);
});

test('a routed tap migrates with its address and route', async () => {
  const devices = `<interface type='ethernet'><model type='virtio'/><source><ip address='203.0.113.1' prefix='29'/>
    <route address='203.0.113.128' prefix='25' gateway='203.0.113.2'/></source></interface>`;
  await lab.launch('a', { name: 'routed', devices });
  await untilAdopted('routed');
  await lab.client('a').migrate('routed', { to: 'b' }, () => {});
  assert.match(await lab.host('b').run('ip', 'route'), /203.0.113.128\/25 via 203.0.113.2/);
});

test('transient and released domains are left alone, and a new one waits for a host that is down', async () => {
  await lab.client('b').releaseGuest('routed');
  await untilListed('routed', /was released/);
  await lab.powerOff('b');
  await lab.settled(['a', 'c']);
  await lab.launch('a', { name: 'late' });
  await untilListed('late', /waits for b/);
  await lab.launch('a', { name: 'transient' });
  await lab.host('a').virsh('undefine', 'transient');
  await untilListed('transient', /is transient/);
  await lab.powerOn('b');
  await untilAdopted('late');
  assert.deepEqual([await vmOf('routed'), await vmOf('transient')], [undefined, undefined]);
});
