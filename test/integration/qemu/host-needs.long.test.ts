/** What a destination QEMU needs of its host: its user, its directories and its logs. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import * as fs from 'node:fs';
import { connect } from 'node:net';
import { dirname, join } from 'node:path';
import { after, before, test } from 'node:test';
import type { MigrateOptions, MigrationReceipt } from '../../../src/api.ts';
import { readTextOrEmpty } from '../../../src/hypervisors/process/find.ts';
import { effectiveIdsOf } from '../../../src/hypervisors/vmm/host/account.ts';
import { openQmp } from '../../../src/hypervisors/vmm/launch.ts';
import { ready, settled } from '../../util/cluster.ts';
import { type SeparateCluster, startSeparateCluster } from '../../util/separate-hosts.ts';
import { until } from '../../util/until.ts';
import { directory, qemu } from './counter.ts';

const NOBODY = 65_534;
const SMALL = ['-machine', 'q35,accel=tcg', '-m', '32M', '-nodefaults', '-display', 'none'];
const COUNTING = [...SMALL, '-bios', join(directory, 'counter.bin')];

let cluster: SeparateCluster;
before(async () => {
  const link = { mode: 'datacenter', encryption: 'off' };
  cluster = await startSeparateCluster({ settings: { qemu, link } });
  fs.chmodSync(cluster.directory, 0o755);
  for (const dataDir of cluster.dataDirs) fs.chmodSync(dirname(dataDir), 0o755);
});
after(() => cluster.stop());

const on = (host: string) => cluster.clients.get(host) ?? assert.fail(host);

function pidOf(host: string, vm: string): Promise<number> {
  const poll = async () => (await on(host).guests()).find(({ name }) => name === vm)?.pid;
  return until(poll, `${host} manages ${vm}`);
}

function migrate(from: string, vm: string, options: MigrateOptions): Promise<MigrationReceipt> {
  return on(from)
    .migrate(vm, { maxDowntimeMs: 5_000, ...options }, () => {})
    .finally(() => settled(cluster));
}

async function adopt(vm: string, args: readonly string[], binary = qemu): Promise<void> {
  const { qmpPath } = await cluster.host('a').startQemu(binary, args);
  await on('a').startGuest('qemu', vm, { qmpPath });
  await settled(cluster);
}

function makeDisk(path: string, uid: number): void {
  fs.writeFileSync(path, Buffer.alloc(2 ** 20, 7), { mode: 0o600 });
  fs.chownSync(path, uid, uid);
}

/** Waits for further ticks, and checks that the log still has every one since the boot. */
async function logsOn(log: string): Promise<void> {
  const ticks = (): number[] =>
    [...readTextOrEmpty(log).matchAll(/tick (\w{8})/g)].map(([, hex = '']) =>
      Number.parseInt(hex, 16),
    );
  const known = ticks().length;
  await until(() => ticks().length > known + 2, 'the guest logs');
  const all = ticks();
  assert.ok((all[0] ?? 2) <= 1, `the log begins with tick ${all[0]}`);
  assert.equal((all.at(-1) ?? 0) - (all[0] ?? 0), all.length - 1);
}

test('a QEMU started as an unprivileged user keeps that user, its groups and its sandbox on every data path', async () => {
  const bios = join(directory, 'scribbler.bin');
  execFileSync('node', ['scripts/guests/counter.mjs', bios, 'scribbler']);
  // The capability only lets this QEMU read its own program, which may lie in root's home.
  const setpriv = [
    ...[`--reuid=${NOBODY}`, `--regid=${NOBODY}`, '--groups=4,54321'],
    ...['--inh-caps=+dac_override', '--ambient-caps=+dac_override'],
    '--securebits=+no_setuid_fixup',
  ];
  const asUser = { ...qemu, binary: 'setpriv', args: [...setpriv, qemu.binary, ...qemu.args] };
  const monitor = join(cluster.local, 'user.qmp');
  const own = [
    ...['-sandbox', 'on,resourcecontrol=deny,elevateprivileges=deny'],
    ...[
      '-qmp',
      `unix:${monitor},server=on,wait=off`,
      '-D',
      '/dev/null',
      '-trace',
      'vm_state_notify',
    ],
  ];
  await adopt('user', [...SMALL, '-m', '64M', '-bios', bios, ...own], asUser);
  const arrived = async (host: string): Promise<void> => {
    const pid = await pidOf(host, 'user');
    assert.deepEqual(effectiveIdsOf(pid), { uid: NOBODY, gid: NOBODY, groups: [4, 54_321] });
    assert.match(readTextOrEmpty(`/proc/${pid}/status`), /^CapPrm:\s+0+$.*^Seccomp:\s+2$/ms);
    assert.match(readTextOrEmpty(`/proc/${pid}/cmdline`), /spawn=deny,resourcecontrol=deny/);
    const asNobody = ['setpriv', `--reuid=${NOBODY}`, 'test', '-w', monitor];
    const isReachable = () =>
      cluster
        .host(host)
        .run(...asNobody)
        .then(
          () => true,
          () => false,
        );
    await until(isReachable, 'the user reaches their monitor', { everyMs: 200 });
  };
  const checked = await on('a').checkMove('user', { to: 'b' });
  const first = await migrate('a', 'user', { to: 'b' });
  for (const { warnings } of [checked, first]) {
    assert.match(String(warnings), /without -D .*without -trace .*lacks elevateprivileges=deny/);
  }
  assert.deepEqual([first.memory, first.verified], ['stream', true]);
  await arrived('b');
  const hurried = {
    maxDowntimeMs: 1,
    maxBandwidth: 2_000_000,
    throttlePercentMax: 0,
    allowPostcopy: true,
  };
  // A starved guest may converge without post-copy, but QEMU needs its userfaultfd either way.
  assert.equal((await migrate('b', 'user', { to: 'c', ...hurried })).memory, 'stream');
  await arrived('c');
  const direct = await migrate('c', 'user', { to: 'a' });
  assert.deepEqual([direct.memory, direct.verified], ['direct', true]);
  await arrived('a');
  await on('a').stopVm('user', true);
});

test('a QEMU in a chroot migrates with its local disk there and back, with an agent restart in between', async () => {
  const jail = join(cluster.local, 'jail');
  fs.mkdirSync(cluster.host('a').file('jail'));
  makeDisk(cluster.host('a').file('jailed.raw'), 0);
  const drive = `file=${cluster.local}/jailed.raw,format=raw,if=virtio`;
  const confined = [...COUNTING, '-run-with', `user=nobody,chroot=${jail}`, '-drive'];
  await adopt('trapped', [...confined, drive]);
  await assert.rejects(
    on('a').checkMove('trapped', { to: 'b', disks: 'auto' }),
    /must open .* again/,
  );
  await on('a').stopVm('trapped', true);

  await adopt('jailed', [...confined, `${drive},auto-read-only=off`]);
  await on('a').checkMove('jailed', { to: 'b', disks: 'auto' });
  assert.ok(!fs.existsSync(cluster.host('b').file('jail')));
  assert.equal((await migrate('a', 'jailed', { to: 'b', disks: 'auto' })).memory, 'stream');
  process.kill(cluster.pid('b'), 'SIGKILL');
  await cluster.waitForExit('b');
  await cluster.restart('b');
  await ready(cluster);
  await until(async () => (await on('b').guests())[0]?.state === 'running', 'b manages it again');
  assert.equal((await migrate('b', 'jailed', { to: 'a', disks: 'auto' })).verified, true);
  const pid = await pidOf('a', 'jailed');
  assert.deepEqual(
    [effectiveIdsOf(pid)?.uid, fs.readlinkSync(`/proc/${pid}/root`)],
    [NOBODY, jail],
  );
  await on('a').stopVm('jailed', true);
});

test("a copied disk image belongs to the VM's user, so the destination QEMU can take a snapshot of it", async () => {
  makeDisk(cluster.host('a').file('own.raw'), NOBODY);
  const monitor = join(cluster.shared, 'own.qmp');
  await adopt('own', [
    ...[...COUNTING, '-run-with', 'user=nobody', '-qmp', `unix:${monitor},server=on,wait=off`],
    ...['-drive', `id=vda,file=${cluster.local}/own.raw,format=raw,if=virtio`],
  ]);
  await migrate('a', 'own', { to: 'b', disks: 'auto' });
  const image = join(cluster.dataDirs[1] ?? '', 'disks/own/vda.raw');
  await until(() => fs.statSync(image).uid === NOBODY, 'the image is handed over');
  const qmp = await openQmp({ path: monitor, onEvent: () => {}, onClose: () => {} });
  const overlay = { device: 'vda', 'snapshot-file': join(cluster.local, 'own.qcow2') };
  await qmp.ask('blockdev-snapshot-sync', overlay).finally(() => qmp.close());
  await on('b').stopVm('own', true);
});

test('a defined VM starts and migrates as its Unix user, but does not start if that user is missing or another owns its disk', async () => {
  const disk = join(cluster.shared, 'defined.raw');
  makeDisk(disk, 54_321);
  const define = (...user: string[]) =>
    on('a').defineVm('defined', {
      kind: 'qemu',
      args: [...COUNTING, ...user, '-drive', `file=${disk},format=raw,if=virtio`],
      sharedDisks: [disk],
      localDisks: [],
    });
  await define('-run-with', 'user=dwcp-absent');
  await assert.rejects(on('a').startVm('defined', 'a'), /has no such user/);
  await define('-runas', 'nobody');
  await assert.rejects(on('a').startVm('defined', 'a'), /belongs to user 54321/);
  fs.chownSync(disk, 0, 0);
  await on('a').startVm('defined', 'b');
  await settled(cluster);
  assert.equal(effectiveIdsOf(await pidOf('b', 'defined'))?.uid, NOBODY);
  await migrate('b', 'defined', { to: 'c' });
  assert.equal(effectiveIdsOf(await pidOf('c', 'defined'))?.uid, NOBODY);
  await on('c').stopVm('defined', true);
});

test('a migration recreates directories, the pid file and -readconfig devices, and a dry run creates nothing', async () => {
  const { shared, local } = cluster;
  const [a, b] = [cluster.host('a'), cluster.host('b')];
  fs.mkdirSync(a.file('web/sockets'), { recursive: true, mode: 0o750 });
  const log = join(shared, 'web.log');
  const config = '[device "rng"]\n  driver = "virtio-rng-pci"\n';
  fs.writeFileSync(a.file('web.cfg'), config);
  await adopt('web', [
    ...[...COUNTING, '-serial', `file:${log}`, '-pidfile', `${local}/web/pid`],
    ...['-serial', `unix:${local}/web/sockets/console,server=on,wait=off`],
    ...['-readconfig', `${local}/web.cfg`],
  ]);
  await logsOn(log);
  await on('a').checkMove('web', { to: 'b' });
  await logsOn(log);
  assert.ok(!fs.existsSync(b.file('web')));

  await migrate('a', 'web', { to: 'b' });
  await logsOn(log);
  assert.equal(fs.statSync(b.file('web/sockets')).mode & 0o777, 0o750);
  assert.ok(fs.statSync(b.file('web/sockets/console')).isSocket());
  await migrate('b', 'web', { to: 'a' });
  await logsOn(log);
  const pid = await pidOf('a', 'web');
  await until(() => readTextOrEmpty(a.file('web/pid')) === `${pid}\n`, 'the pid file is replaced');
  assert.match(readTextOrEmpty(`/proc/${pid}/cmdline`), /id=rng,driver=virtio-rng-pci/);
});

test("a socket in a shared directory stays the source's until the VM has arrived", async () => {
  const sockets = fs.mkdtempSync(join(cluster.directory, 'sockets-'));
  const path = join(sockets, 'console');
  const ticks = async (): Promise<void> => {
    const socket = connect(path);
    await once(socket, 'data', { signal: AbortSignal.timeout(20_000) }).finally(() =>
      socket.destroy(),
    );
  };
  const isTidy = () => fs.readdirSync(sockets).join() === 'console';
  const args = [...COUNTING, '-serial', `unix:${path},server=on,wait=off`];
  await on('a').startGuest('qemu', 'talker', { args });
  await settled(cluster);
  const { migrationId } = await on('a').hold('talker', { to: 'b' }, () => {});
  await ticks();
  await on('a').cancel(migrationId);
  await until(isTidy, "the destination's socket is removed");
  await ticks();
  await settled(cluster);
  await migrate('a', 'talker', { to: 'b' });
  await until(isTidy, "the destination's socket is in place");
  await ticks();
});
