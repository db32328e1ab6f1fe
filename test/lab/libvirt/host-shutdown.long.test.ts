/** Stock hosts boot, reboot and power off under their VMs. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { FENCING_COMMAND } from '../../../bench/libvirt/cluster/fencing.ts';
import { type LabHost, SHARED } from '../../../bench/libvirt/cluster/host.ts';
import { withLibvirtCluster } from '../../../bench/libvirt/cluster/lab.ts';
import {
  keepsWriting,
  makeImage,
  readLedger,
  virtInstall,
} from '../../../bench/libvirt/cluster/virt-install.ts';
import type { DoctorReport } from '../../../src/cli/doctor/report.ts';
import { until } from '../../util/until.ts';

const SLOWLY = { everyMs: 500, withinMs: 120_000 };

const imageOf = (vm: string): string => `${SHARED}/${vm}.qcow2`;
const qemuArgs = (image: string): string =>
  `-machine q35 -accel tcg -m 64M -nodefaults -display none -drive id=root,file=${image},format=qcow2,if=virtio`;

async function startDefined(
  host: LabHost,
  vm: string,
  flags = '',
  image = imageOf(vm),
): Promise<void> {
  await makeImage(host, image);
  await host.sh(`dwcp vm define ${vm} --shared-disk ${image} ${flags} -- ${qemuArgs(image)}`);
  await host.run('dwcp', 'vm', 'start', vm, '--on', host.name);
  await keepsWriting(host, image);
}

async function assertLedgers(
  host: LabHost,
  expected: Readonly<Record<string, readonly [boots: number, shutdowns: number]>>,
): Promise<void> {
  const found: Record<string, readonly number[]> = {};
  for (const vm of Object.keys(expected)) {
    const { boots, shutdowns } = await readLedger(host, imageOf(vm));
    found[vm] = [boots, shutdowns];
  }
  assert.deepEqual(found, expected);
}

async function statusShows(host: LabHost, line: RegExp): Promise<void> {
  await until(
    async () => line.test(await host.run('dwcp', 'status')),
    `status has ${line}`,
    SLOWLY,
  );
}

async function followDoctor(host: LabHost, name: string, complaint: RegExp): Promise<void> {
  const poll = async () => {
    const { findings }: DoctorReport = JSON.parse(await host.sh('dwcp doctor --json || true'));
    return findings.find((finding) => finding.name === name) ?? assert.fail(`no line "${name}"`);
  };
  const { value, fix } = await poll();
  assert.match(value, complaint);
  await host.sh(fix ?? 'false');
  assert.equal((await poll()).status, 'ok');
}

test('every kind of VM shuts down cleanly before its host, and a host that announced a reboot is not fenced at once', async () => {
  const settings = { fencing: { command: FENCING_COMMAND, afterMs: 1_000 } };
  await withLibvirtCluster({ settings }, async (lab) => {
    const [a, b] = [lab.host('a'), lab.host('b')];
    await startDefined(a, 'defined', '--autostart');
    await virtInstall(a, 'paused', imageOf('paused'));
    await virtInstall(a, 'unmanaged', imageOf('unmanaged'), { shutdownSec: 20 });
    await makeImage(a, imageOf('adopted'));
    await a.sh(
      `systemd-run --unit own qemu-system-x86_64 ${qemuArgs(imageOf('adopted'))} -qmp unix:/run/own.qmp,server=on,wait=off`,
    );
    await keepsWriting(a, imageOf('adopted'));
    await a.sh(`dwcp vm adopt adopted --qmp /run/own.qmp --shared-disk ${imageOf('adopted')}`);
    await a.sh(`dwcp vm adopt --libvirt paused --shared-disk ${SHARED} && virsh suspend paused`);

    await a.run('systemctl', 'restart', 'dwcp-vms');
    await keepsWriting(a, imageOf('defined'));
    await assertLedgers(b, { defined: [1, 0], adopted: [1, 0] });

    await Promise.all([a.shutDown('reboot'), statusShows(b, /a is shutting down/)]);
    await assertLedgers(b, { defined: [1, 1], paused: [1, 1], adopted: [1, 1], unmanaged: [1, 1] });
    await statusShows(b, /a announced a reboot, and is expected back within 5[0-7]\d s/);
    await a.powerOn();
    await lab.settled();
    await keepsWriting(a, imageOf('defined'));
    const running = async () =>
      (await lab.client('a').guests())
        .map(({ name }) => name)
        .sort()
        .join();
    await until(
      async () => (await running()) === 'defined,paused',
      'what can fail over is back',
      SLOWLY,
    );
    assert.doesNotMatch(await lab.dwcp('b', 'status'), /announced|shutting down/);
    assert.doesNotMatch(await a.journal(), /ordering cycle/);

    // A host that stays off loses its VMs to failover.
    await a.shutDown('poweroff');
    await keepsWriting(b, imageOf('defined'));
    await assertLedgers(b, { defined: [3, 2] });
  });
});

test('with shutdown.vms set to migrate, unpinned VMs migrate at host shutdown, but stay if agent and quorum are gone', async () => {
  await withLibvirtCluster({ settings: { shutdown: { vms: 'migrate' } } }, async (lab) => {
    const [a, b, c] = [lab.host('a'), lab.host('b'), lab.host('c')];
    await startDefined(a, 'pinned');
    await virtInstall(a, 'web', imageOf('web'));
    await a.sh(
      `dwcp vm adopt --libvirt web --shared-disk ${SHARED} && dwcp vm set pinned --pinned`,
    );
    await a.shutDown('reboot');
    await assertLedgers(b, { web: [1, 0], pinned: [1, 1] });
    await keepsWriting(b, imageOf('web'));

    await lab.settled(['b', 'c']);
    await lab.dwcp('b', 'vm', 'start', 'pinned', '--on', 'b');
    await keepsWriting(b, imageOf('pinned'));
    for (const host of [b, c]) {
      await host.sh('echo ON_SHUTDOWN=suspend >> /etc/default/libvirt-guests; systemctl stop dwcp');
    }
    await b.shutDown('poweroff');
    await c.shutDown('poweroff');
    await a.powerOn();
    await assertLedgers(a, { web: [1, 0], pinned: [2, 2] });
  });
});

test('a domain that ignores its power button is saved, as is any with ON_SHUTDOWN=suspend, does not fail over, and continues after the reboot', async () => {
  const settings = {
    shutdown: { timeoutMs: 5_000 },
    fencing: { command: FENCING_COMMAND, afterMs: 1_000 },
  };
  await withLibvirtCluster({ settings }, async (lab) => {
    const [a, b] = [lab.host('a'), lab.host('b')];
    const assertContinueAtBoot = async (...vms: readonly string[]): Promise<void> => {
      await lab.powerOn('a');
      for (const vm of vms) {
        const isBack = async () => (await a.virsh('domstate', vm)) === 'running';
        await until(isBack, `${vm} is back`, SLOWLY).catch(async (cause) => {
          throw new Error(`${await lab.dwcp('a', 'status')}\n${await lab.journals()}`, { cause });
        });
        await keepsWriting(a, imageOf(vm));
        await assertLedgers(a, { [vm]: [1, 0] });
      }
    };
    await virtInstall(a, 'slow', imageOf('slow'), { shutdownSec: 600 });
    await a.sh(`dwcp vm adopt --libvirt slow --shared-disk ${SHARED}`);
    await a.shutDown('poweroff');
    await statusShows(b, /"slow" cannot fail over/);
    await assertContinueAtBoot('slow');

    await virtInstall(a, 'obedient', imageOf('obedient'));
    await a.sh(`dwcp vm adopt --libvirt obedient --shared-disk ${SHARED}`);
    await a.sh('echo ON_SHUTDOWN=suspend >> /etc/default/libvirt-guests');
    await a.shutDown('reboot');
    await assertContinueAtBoot('slow', 'obedient');
  });
});

test('no VM starts on or migrates to a host whose storage is not mounted, and the fixes of dwcp doctor work', async () => {
  const settings = { qemu: { allow: { paths: ['/srv/vms'] } } };
  await withLibvirtCluster({ hosts: ['a', 'b'], settings }, async (lab) => {
    const [a, b] = [lab.host('a'), lab.host('b')];
    const gate = `${SHARED}/storage-is-up`;
    a.write(
      '/etc/systemd/system/storage.service',
      `[Service]\nType=oneshot\nExecStart=test -e ${gate}\n`,
    );
    await a.sh(
      `echo ${SHARED} /srv/vms none bind,_netdev,nofail,x-systemd.requires=storage.service >> /etc/fstab`,
    );
    b.write(
      '/etc/systemd/system/srv-vms.mount',
      `[Mount]\nWhat=${SHARED}\nWhere=/srv/vms\nOptions=bind\n`,
    );
    for (const host of [a, b]) {
      await host.sh('mkdir /srv/vms && systemctl daemon-reload');
      for (const vm of ['db', 'web']) await makeImage(host, `/srv/vms/${vm}.qcow2`);
    }
    await a.sh(`touch ${gate} && systemctl start /srv/vms && rm ${gate}`);
    await startDefined(a, 'db', '--autostart', '/srv/vms/db.qcow2');
    await virtInstall(a, 'web', '/srv/vms/web.qcow2');
    await a.sh('dwcp vm adopt --libvirt web --shared-disk /srv/vms');
    const refused = { stderr: /\/srv\/vms is not mounted/ };
    // The source compares the volumes before the destination looks at its mounts.
    const notShared = { stderr: /on b that path is another volume.*Mount or attach/s };
    for (const vm of ['web', 'db'])
      await assert.rejects(lab.dwcp('a', 'migrate', vm, '--to', 'b'), notShared);

    await a.shutDown('reboot');
    await a.powerOn();
    await lab.settled();
    await statusShows(a, /db should run.*\/srv\/vms is not mounted/);
    await assert.rejects(a.virsh('start', 'web'), refused);
    await assert.rejects(lab.dwcp('b', 'vm', 'start', 'web', '--on', 'a'), refused);
    assert.equal((await readLedger(a, '/srv/vms/db.qcow2')).boots, 0);
    await a.run('touch', gate);
    await followDoctor(a, 'mounts', /\/srv\/vms/);
    await keepsWriting(a, imageOf('db'));
    await followDoctor(b, 'mounts', /\/srv\/vms/);
    await lab.dwcp('a', 'migrate', 'db', '--to', 'b');

    await a.sh(`umount /srv/vms && sed -i '/srv.vms/d' /etc/fstab && systemctl daemon-reload`);
    await assert.rejects(a.virsh('start', 'web'), refused);
    await a.run('mount', '--bind', SHARED, '/srv/vms');
    await a.sh('systemctl stop libvirt-guests virt-guest-shutdown.target && virsh start web');
    await keepsWriting(a, imageOf('web'));

    await b.run('systemctl', 'stop', 'dwcp-vms');
    await followDoctor(b, 'host shutdown', /stopped/);
    await b.run('systemctl', 'mask', '--now', 'dwcp-vms');
    await followDoctor(b, 'host shutdown', /masked/);
    await b.sh(
      'systemctl stop dwcp-vms && cd /lib/systemd/system && rm dwcp-vms.service */dwcp-shutdown.conf && systemctl daemon-reload',
    );
    await followDoctor(b, 'host shutdown', /not installed/);
    await b.sh('echo SHUTDOWN_TIMEOUT=600 >> /etc/default/libvirt-guests');
    await followDoctor(b, 'host shutdown', /SHUTDOWN_TIMEOUT=600/);

    // The guests shut down even with a broken configuration, or with all of libvirt stopped.
    await b.sh('echo "typo: 1" >> /etc/dwcp/agent.yaml');
    await b.shutDown('poweroff');
    await assertLedgers(a, { db: [2, 2] });
    await a.run('systemctl', 'stop', 'libvirtd*');
    await Promise.all([a.shutDown('poweroff'), b.powerOn()]);
    await assertLedgers(b, { web: [2, 2] });
  });
});

test('VMs shut down cleanly when all Debian 12 hosts reboot at once, despite a migration and a broken configuration', async () => {
  await withLibvirtCluster(
    { release: 12, settings: { shutdown: { timeoutMs: 20_000 } } },
    async (lab) => {
      const [a, b, c] = [lab.host('a'), lab.host('b'), lab.host('c')];
      await startDefined(a, 'moving', '--autostart');
      await startDefined(c, 'orphan');
      // A VM without a disk never gets past its firmware, which ignores the power button.
      await b.sh(
        'dwcp vm define deaf -- -accel tcg -m 64M -nodefaults -display none && dwcp vm start deaf --on b',
      );
      // Compressed, this guest would arrive before its migration is cancelled.
      await lab.client('a').setLinkMode('b', 'datacenter');
      await a.sh('systemd-run dwcp migrate moving --to b --max-bandwidth 8KiB/s');
      await until(
        async () => /moving/.test(await lab.dwcp('b', 'migrations')),
        'it migrates',
        SLOWLY,
      );
      await c.sh('echo "typo: 1" >> /etc/dwcp/agent.yaml');
      await Promise.all(lab.hosts.map((host) => host.shutDown('reboot')));
      await Promise.all([a.powerOn(), b.powerOn()]);
      await keepsWriting(a, imageOf('moving'));
      await assertLedgers(a, { moving: [2, 1], orphan: [1, 1] });
      assert.match(await b.journal(), /"deaf" did not shut down within 20 s/);
      assert.match(await a.journal(), /cancelled at the destination/);
      assert.doesNotMatch(await a.journal(), /ordering cycle/);
    },
  );
});
