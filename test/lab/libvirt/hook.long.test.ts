/** What the hook does on stock hosts: for a stopped libvirt, a new host, and the owners of shared images. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { withLibvirtCluster } from '../../../bench/libvirt/cluster/lab.ts';
import { keepsWriting, virtInstall } from '../../../bench/libvirt/cluster/virt-install.ts';
import type { DoctorReport } from '../../../src/cli/doctor/report.ts';
import { anyError, until } from '../../util/until.ts';

const HOOK = '/etc/libvirt/hooks/qemu.d/dwcp';

test("dwcp's libvirt hook protects managed domains on every host that has libvirt", async (t) => {
  await withLibvirtCluster({ agents: false, nfs: false }, async (lab) => {
    const [a, b, c] = [lab.host('a'), lab.host('b'), lab.host('c')];
    const [image, data, xml] = [
      `${lab.shared}/db.qcow2`,
      `${lab.shared}/my data`,
      `${lab.shared}/db.xml`,
    ];
    const adopt = (name: string) =>
      lab.dwcp('a', 'vm', 'adopt', '--libvirt', name, '--shared-disk', lab.shared);
    // The guest never writes to this disk, so its time shows even a change of owner that was undone.
    const owner = () => a.run('stat', '-c', '%U %z', data);
    const finding = async (name: string) => {
      const json = await lab
        .dwcp('c', 'doctor', '--libvirt', '--json')
        .catch(({ stdout }) => stdout);
      return (JSON.parse(json) as DoctorReport).findings.find((each) => each.name === name);
    };
    const followDoctor = async (name: string) =>
      c.sh((await finding(name))?.fix ?? assert.fail(`the doctor has no fix for "${name}"`));

    await lab.startAgents(['a', 'b']);
    await a.run('truncate', '-s', '1M', data);
    await virtInstall(a, 'db', image, { args: ['--disk', data] });
    await a.sh(`virsh dumpxml --inactive db > ${xml}`);

    await t.test(
      'a domain is not adopted while it runs on another host whose libvirtd is stopped',
      async () => {
        await a.virsh('define', await lab.define('b', { name: 'web' }));
        await b.sh('virsh start web && systemctl stop "libvirtd*"');
        await assert.rejects(adopt('web'), /libvirt.* not running/);
      },
    );

    await t.test(
      'a libvirtd that was stopped while a domain was adopted refuses to start a second copy',
      async () => {
        await adopt('db');
        await b.sh('systemctl start libvirtd');
        await assert.rejects(b.virsh('create', xml), /is owned by "a"/);
      },
    );

    await t.test(
      'the hook refuses a second copy on a new host as soon as dwcp join returns',
      async () => {
        const { tokens } = JSON.parse(await lab.dwcp('a', 'token', 'c', '--json'));
        const joinAndStart = `dwcp join ${tokens[0].token} --allow /srv/more && virsh create ${xml}`;
        await assert.rejects(c.sh(joinAndStart), /is owned by "a"/);
        assert.match(await c.run('cat', '/etc/dwcp/agent.yaml'), /- \/srv\/more$/m);
        await lab.settled();
      },
    );

    await t.test('shared images keep their owner through a migration', async () => {
      await lab.dwcp('a', 'migrate', 'db', '--to', 'b');
      assert.match(await owner(), /^libvirt-qemu /);
      await keepsWriting(b, image);
    });

    await t.test(
      'a libvirtd that notices late that its domain died does not change the owner of the shared images',
      async () => {
        await b.killDaemon();
        await b.kill(/ -name guest=db,/);
        const start = () => lab.dwcp('a', 'vm', 'start', 'db', '--on', 'a');
        await until(start, 'db starts on a', { retriesOn: anyError, everyMs: 1000 });
        const before = await owner();
        await b.startDaemon();
        await until(async () => !(await b.virsh('list', '--all')).includes(' db '));
        assert.equal(await owner(), before);
        assert.doesNotMatch(await b.run('cat', '/proc/mounts'), /db\.qcow2/);
        await keepsWriting(a, image);
      },
    );

    await t.test(
      'a host that cannot install the hook reports not ready, and refuses incoming domains',
      async () => {
        await c.sh('mount -t tmpfs -o ro none /etc/libvirt/hooks');
        await until(async () => (await lab.client('c').status()).health?.isReady === false);
        await assert.rejects(
          lab.dwcp('a', 'migrate', 'db', '--to', 'c'),
          /cannot install libvirt's hook/,
        );
        await c.sh('umount /etc/libvirt/hooks');
        await lab.settled();
      },
    );

    await t.test(
      "a domain migrates to a host that has only virtqemud's socket, without configuration",
      async () => {
        await c.sh('virsh list && mv /run/libvirt/libvirt-sock /run/libvirt/virtqemud-sock');
        await lab.dwcp('a', 'migrate', 'db', '--to', 'c');
        await c.sh('mv /run/libvirt/virtqemud-sock /run/libvirt/libvirt-sock');
      },
    );

    await t.test(
      'the fixes that dwcp doctor suggests repair the socket, image ownership, hook and allow-list',
      async () => {
        const faults = {
          socket: 'systemctl stop "libvirtd*"',
          'image ownership': 'echo "dynamic_ownership = 0" >> /etc/libvirt/qemu.conf',
          hook: `systemctl stop dwcp && rm ${HOOK}`,
        };
        for (const [name, fault] of Object.entries(faults)) {
          await c.sh(fault);
          await followDoctor(name);
          await until(async () => (await finding(name))?.status === 'ok', name);
        }
        await c.sh(`systemctl stop dwcp && chmod -x ${HOOK} && systemctl restart libvirtd`);
        await followDoctor('hook');
        await c.virsh('destroy', 'db');
        await assert.rejects(c.virsh('start', 'db'), /the agent does not answer/);

        await c.virsh('pool-define-as late dir --target /srv/late');
        assert.match(
          (await finding('allow list'))?.fix ?? '',
          /^Add \/srv\/late to libvirt\.allow\.paths/,
        );
        await lab.configure({ libvirt: { allow: { paths: [lab.shared, '/srv/late'] } } }, ['c']);
        assert.equal((await finding('allow list'))?.status, 'ok');
      },
    );
  });
});
