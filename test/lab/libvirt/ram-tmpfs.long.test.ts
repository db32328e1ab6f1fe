/** The tmpfs for shared RAM through a stock host's life, and the doctor's fixes for it. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { withLibvirtCluster } from '../../../bench/libvirt/cluster/lab.ts';
import { keepsWriting, virtInstall } from '../../../bench/libvirt/cluster/virt-install.ts';
import type { DoctorReport } from '../../../src/cli/doctor/report.ts';
import { until } from '../../util/until.ts';

const RAM = '/var/lib/libvirt/qemu/ram';
const IMAGE = '/var/lib/libvirt/images/web.qcow2';
const IN_FILE = ['--memorybacking', 'source.type=file,access.mode=shared', '--autostart'];

test("the package keeps a tmpfs mounted at libvirt's directory for RAM files", async (t) => {
  await withLibvirtCluster({ hosts: ['a'] }, async (lab) => {
    const host = lab.host('a');
    const mounts = (path = RAM): Promise<string> =>
      host.sh(`findmnt -no FSTYPE -M ${path} || true`);
    const ramType = (path = RAM): Promise<string> => host.sh(`stat -f -c %T ${path}/*-web/pc.ram`);
    const fixes = async (): Promise<string[]> => {
      const report: DoctorReport = JSON.parse(
        await host.sh('dwcp doctor --libvirt --json || true'),
      );
      return report.findings
        .filter(({ name }) => name.startsWith('RAM'))
        .flatMap(({ fix }) => fix ?? []);
    };
    const followDoctor = async (count: number): Promise<void> => {
      const advice = await fixes();
      assert.equal(advice.length, count, advice.join('\n'));
      for (const fix of advice) await host.sh(fix);
      assert.deepEqual(await fixes(), []);
    };

    await t.test(
      'the tmpfs is mounted after dwcp init, and the fixes of dwcp doctor repair its size, mode and mount',
      async () => {
        assert.equal(await mounts(), 'tmpfs');
        await host.sh(`mount -o remount,size=64M ${RAM}; chmod 1777 ${RAM}`);
        await followDoctor(2);
        await host.run('umount', RAM);
        await followDoctor(1);
      },
    );

    await t.test('the tmpfs is not mounted over the RAM file of a running domain', async () => {
      await host.sh(`systemctl start libvirtd; umount ${RAM}`);
      await virtInstall(host, 'web', IMAGE, { args: IN_FILE });
      await host.sh('systemctl restart dwcp');
      assert.equal(await mounts(), '');
      assert.match(await host.journal('-t', 'dwcp-ram'), /files there are in use/);
    });

    await t.test(
      'after a power cut, the tmpfs is mounted before libvirt starts domains',
      async () => {
        await host.powerOff();
        await host.powerOn();
        await until(async () => (await host.virsh('domstate', 'web')) === 'running', 'web starts');
        await keepsWriting(host, IMAGE);
        assert.deepEqual([await mounts(), await ramType()], ['tmpfs', 'tmpfs']);
      },
    );

    await t.test(
      'an fstab entry added later is not mounted over the tmpfs, and takes its place at the next mount',
      async () => {
        await host.sh(
          `echo 'tmpfs ${RAM} tmpfs size=1G,mode=751' >> /etc/fstab; systemctl daemon-reload; mount -a`,
        );
        assert.deepEqual([await mounts(), await ramType()], ['tmpfs', 'tmpfs']);
        await host.sh(`virsh destroy web; umount ${RAM}; systemctl try-restart dwcp`);
        assert.equal(await host.run('findmnt', '-no', 'SIZE', '-M', RAM), '1G');
      },
    );

    const moved = "'/srv/my ram/libvirt/qemu'";
    await t.test(
      'the tmpfs is mounted wherever memory_backing_dir in qemu.conf points',
      async () => {
        await host.sh(`echo 'memory_backing_dir = "/srv/my ram"' >> /etc/libvirt/qemu.conf
        systemctl restart libvirtd; virsh start web`);
        assert.deepEqual([await mounts(moved), await ramType(moved)], ['tmpfs', 'tmpfs']);
        assert.deepEqual(await fixes(), []);
      },
    );

    await t.test('removing the package unmounts the tmpfs only if no domain uses it', async () => {
      await host.sh('dpkg --remove dwcp');
      assert.deepEqual([await mounts(moved), await ramType(moved)], ['tmpfs', 'tmpfs']);
      await keepsWriting(host, IMAGE);
      await host.install();
      await host.sh('virsh destroy web; dpkg --remove dwcp');
      assert.equal(await mounts(moved), '');
    });
  });
});
