/** `dwcp doctor --libvirt`, and the allow list, on hosts with a real libvirtd. */
import assert from 'node:assert/strict';
import { chmodSync } from 'node:fs';
import { test } from 'node:test';
import { withLibvirtCluster } from '../../../bench/libvirt/cluster/lab.ts';
import { DWCP } from '../../../bench/libvirt/hosts.ts';
import type { DoctorReport } from '../../../src/cli/doctor/report.ts';

test('a destination refuses a path that it does not allow, and the doctor finds each fault', async () => {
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

    const statuses = async (): Promise<string> => {
      const json = await host
        .run(...DWCP, 'doctor', '--libvirt', '--json')
        .catch(({ stdout }) => stdout);
      const { findings } = JSON.parse(json) as DoctorReport;
      return findings
        .flatMap(({ name, status }) => (name === 'version' ? [] : `${name} ${status}`))
        .join(', ');
    };
    assert.equal(await statuses(), 'libvirt ok, socket ok, hook ok, image ownership warn');
    await lab.killAgent('a');
    assert.match(await statuses(), /hook warn/);
    chmodSync(host.file('/etc/libvirt/hooks/qemu.d/dwcp'), 0o644);
    assert.match(await statuses(), /hook missing/);
    await host.killDaemon();
    assert.match(await statuses(), /socket missing/);
  });
});
