/** The README's main example, on hosts that have only had the package installed, init and join. */
import assert from 'node:assert/strict';
import type { LibvirtCluster } from '../../../../bench/libvirt/cluster/lab.ts';
import { keepsWriting, virtInstall } from '../../../../bench/libvirt/cluster/virt-install.ts';
import type { MigrationReceipt } from '../../../../src/api.ts';
import { untilEqual } from '../../../util/until.ts';

export async function migratesTwice(lab: LibvirtCluster): Promise<void> {
  const image = `${lab.shared}/web.qcow2`;
  await virtInstall(lab.host('a'), 'web', image);
  await lab.dwcp('a', 'vm', 'adopt', '--libvirt', '--all', '--shared-disk', lab.shared);

  for (const [from, to, dataPath] of [
    ['a', 'b', 'stream'],
    ['b', 'c', 'direct'],
  ] as const) {
    const json = await lab.dwcp(from, 'migrate', 'web', '--to', to, '--json');
    const { memory, verified } = JSON.parse(json.split('\n').at(-1) ?? '')
      .receipt as MigrationReceipt;
    assert.deepEqual({ memory, verified }, { memory: dataPath, verified: true }, json);
    const left = () => lab.host(from).virsh('list', '--all', '--name');
    await untilEqual(left, '', `the domain has left ${from}`);
    const { boots } = await keepsWriting(lab.host(to), image);
    assert.equal(boots, 1);
    assert.equal(await lab.host(to).run('stat', '-c%U', image), 'libvirt-qemu');
  }

  for (const host of lab.hosts) {
    const edited = await host.sh('dpkg --verify $(dpkg -S /etc/libvirt/*.conf | cut -d: -f1)');
    assert.equal(edited, '', `libvirt's files on ${host.name} are as Debian ships them`);
  }
}
