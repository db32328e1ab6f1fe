/** `dwcp doctor --libvirt`, and the allow list, on hosts with a real libvirtd. */
import assert from 'node:assert/strict';
import { chmodSync } from 'node:fs';
import { test } from 'node:test';
import { withLibvirtCluster } from '../../../bench/libvirt/cluster/lab.ts';
import type { DoctorReport } from '../../../src/cli/doctor/report.ts';

/** libvirt adds paths, labels and controllers to the XML of these. */
const EVERYDAY_DEVICES = `<serial type='pty'/><console type='pty'><target type='virtio'/></console>
  <channel type='unix'><target type='virtio' name='org.qemu.guest_agent.0'/></channel>
  <graphics type='vnc'><listen type='socket'/></graphics><video><model type='vga'/></video>
  <disk type='file' device='cdrom'><target dev='sda' bus='sata'/></disk><sound model='ich9'/>
  <rng model='virtio'><backend model='random'>/dev/urandom</backend></rng><watchdog model='i6300esb'/>`;

test('a destination accepts common devices but not a path outside its allow-list, and dwcp doctor detects libvirt faults', async () => {
  await withLibvirtCluster({ hosts: ['a', 'b'] }, async (lab) => {
    const host = lab.host('a');
    const devices = `<serial type='file'><source path='/var/lib/libvirt/elsewhere'/></serial>`;
    await lab.launch('a', { name: 'vm1', devices, disk: { on: 'local' } });
    await lab.client('a').adoptDomain({ name: 'vm1' });
    await assert.rejects(
      lab.dwcp('a', 'migrate', 'vm1', '--to', 'b', '--disks', 'copy'),
      /the path \/var\/lib\/libvirt\/elsewhere[\s\S]*libvirt.allow.paths/,
    );
    assert.equal(await lab.host('b').virsh('list', '--all', '--name'), '');
    await lab.countsOn('a', 'vm1');

    await lab.launch('a', { name: 'vm2', address: '10.77.0.100', devices: EVERYDAY_DEVICES });
    await lab.client('a').adoptDomain({ name: 'vm2' });
    await lab.client('a').migrate('vm2', { to: 'b' }, () => {});
    await lab.countsOn('b', 'vm2');

    const statuses = async (): Promise<string> => {
      const json = await host
        .run('dwcp', 'doctor', '--libvirt', '--json')
        .catch(({ stdout }) => stdout);
      const { findings } = JSON.parse(json) as DoctorReport;
      return findings
        .flatMap(({ name, status }) => (name === 'version' ? [] : `${name} ${status}`))
        .join(', ');
    };
    assert.match(await statuses(), /libvirt ok, socket ok, hook ok, image ownership ok/);
    await lab.killAgent('a');
    assert.match(await statuses(), /hook warn/);
    chmodSync(host.file('/etc/libvirt/hooks/qemu.d/dwcp'), 0o644);
    assert.match(await statuses(), /hook missing/);
    await host.killDaemon();
    assert.match(await statuses(), /socket missing/);
  });
});
