/** Migrations between two emulated hosts, whose kernel enforces libvirt's AppArmor profiles. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { withLibvirtCluster } from '../../../bench/libvirt/cluster/lab.ts';
import { keepsWriting, virtInstall } from '../../../bench/libvirt/cluster/virt-install.ts';

const IMAGE = '/var/lib/libvirt/images/web.qcow2';

test('domains migrate under AppArmor, and stay confined', async (t) => {
  const settings = { libvirt: { sharedRam: true } };
  const hosts = ['a', 'b'];
  await withLibvirtCluster({ hosts, emulated: hosts, nfs: false, settings }, async (lab) => {
    const a = lab.host('a');
    const data = `${lab.shared}/data.raw`;
    const migrate = async (name: string, from: string, to: string) => {
      const result = await lab.dwcp(from, 'migrate', name, '--to', to, '--disks', 'auto');
      t.diagnostic(result);
      assert.match(result, /pages compared, 0 differ/);
      assert.match(await lab.host(to).virsh('dominfo', name), /libvirt-\S+ \(enforcing\)/);
      return result;
    };
    await a.run('truncate', '-s', '1M', data);
    await virtInstall(a, 'web', IMAGE, { args: ['--disk', data] });
    await lab.dwcp('a', 'vm', 'adopt', '--libvirt', '--all', '--shared-disk', lab.shared);

    await t.test(
      "a domain with a copied disk migrates through QEMU's migration stream, and back on the direct path",
      async () => {
        assert.doesNotMatch(await migrate('web', 'a', 'b'), /over the direct path/);
        await keepsWriting(lab.host('b'), IMAGE);
        assert.match(await migrate('web', 'b', 'a'), /over the direct path/);
        await keepsWriting(a, IMAGE);
      },
    );

    await t.test(
      "under a confined libvirtd, dwcp's hook preserves a shared image's file ownership when the domain stops",
      async () => {
        const owner = () => a.run('stat', '-c', '%U %z', data);
        const before = await owner();
        await a.virsh('destroy', 'web');
        assert.equal(await owner(), before);
        assert.match(before, /^libvirt-qemu /);
      },
    );

    const launch = async (name: string) => {
      const xml = `<domain type='qemu'><name>${name}</name><memory unit='MiB'>32</memory><os><type>hvm</type></os></domain>`;
      await a.sh(`echo "${xml}" | virsh define /dev/stdin`);
      await a.virsh('start', name);
      await lab.dwcp('a', 'vm', 'adopt', '--libvirt', name);
    };

    await t.test(
      'a domain with a 63-byte name that contains spaces migrates without an extra AppArmor rule',
      async () => {
        const name = 'web server #1 '.padEnd(63, 'x');
        await launch(name);
        await migrate(name, 'a', 'b');
      },
    );

    await t.test(
      'a domain with a 100-byte name migrates only after the fix that dwcp doctor suggests',
      async () => {
        const name = 'x'.repeat(100);
        await launch(name);
        await assert.rejects(migrate(name, 'a', 'b'), /Permission denied/);
        const report = await lab.dwcp('a', 'doctor', '--libvirt');
        await lab
          .host('b')
          .sh(/confinement .*\n *-> (.*)/.exec(report)?.[1] ?? assert.fail(report));
        await migrate(name, 'a', 'b');
      },
    );
  });
});
