/**
 * A VM that an operator started by hand in the usual way, and what the operator can expect before
 * and after a migration.
 */
import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import {
  mkdtempSync,
  readFileSync,
  realpathSync,
  rmSync,
  truncateSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import type { AdminClient } from '../../../src/agent/admin-client.ts';
import { commandLine } from '../../../src/hypervisors/process/find.ts';
import { openQmp } from '../../../src/hypervisors/vmm/launch.ts';
import type { QemuBinary } from '../../../src/ports/vmm/host.ts';
import { ready } from '../../util/cluster.ts';
import { type SeparateCluster, startSeparateCluster } from '../../util/separate-hosts.ts';
import { until } from '../../util/until.ts';

const found = execFileSync('node', ['scripts/qemu.mjs'], { encoding: 'utf8', timeout: 300_000 });
const { binary, args, env } = JSON.parse(found) as QemuBinary;
const directory = mkdtempSync(join(tmpdir(), 'dwcp-operators-'));
writeFileSync(join(directory, 'disk.raw'), '');
truncateSync(join(directory, 'disk.raw'), 2 ** 20);

/** All other paths are relative to the directory in which QEMU was started. */
const argumentsWith = (disk: string): readonly string[] => [
  ...[
    '-machine',
    'q35,memory-backend=ram0',
    '-accel',
    'tcg,tb-size=32',
    '-m',
    '64M',
    '-nic',
    'none',
  ],
  ...['-object', 'memory-backend-memfd,id=ram0,size=64M,share=on', '-display', 'none'],
  ...['-drive', `file=${disk},format=raw,if=virtio`, '-no-shutdown', '-pidfile', 'vm.pid'],
  ...['-qmp', 'unix:agent.qmp,server=on,wait=off', '-qmp', 'unix:own.qmp,server=on,wait=off'],
  ...['-monitor', 'unix:vm.mon,server=on,wait=off', '-daemonize'],
];

let cluster: SeparateCluster;
let a: AdminClient;
let b: AdminClient;

before(async () => {
  cluster = await startSeparateCluster({ settings: { qemu: { binary, args, env } } });
  const [first, second] = [cluster.clients.get('a'), cluster.clients.get('b')];
  assert.ok(first !== undefined && second !== undefined);
  [a, b] = [first, second];
});

after(async () => {
  await cluster.stop();
  rmSync(directory, { recursive: true, force: true });
});

async function startVm(disk: string): Promise<void> {
  const chdirArgs = ['--chdir', directory, `PWD=${directory}`, binary, ...args];
  const onHost = cluster.host('a').qemu({ binary: 'env', args: chdirArgs, env });
  const qemu = spawn(onHost.binary, [...onHost.args, ...argumentsWith(disk)], { stdio: 'ignore' });
  await new Promise((resolve) => qemu.once('exit', resolve));
}

async function statusBy(path: string): Promise<string> {
  const qmp = await openQmp({ path, onEvent: () => {}, onClose: () => {} });
  const { status } = await qmp.ask<{ readonly status: string }>('query-status');
  qmp.close();
  return status;
}

test('a disk with a relative path that QEMU could not reopen at the handover is refused, and the error names it', async () => {
  await startVm('disk.raw');
  const guest = { qmpPath: join(directory, 'agent.qmp'), sharedDisks: ['disk.raw'] };
  await a.startGuest('qemu', 'back', guest);
  const migration = a.migrate('back', { to: 'b' }, () => {});
  await assert.rejects(migration, { code: 'ERR_DWCP_UNSUPPORTED', message: /disk\.raw/ });
  process.kill(Number(readFileSync(join(directory, 'vm.pid'), 'utf8')), 'SIGKILL');
  await until(async () => (await a.status()).owners.length === 0, 'it has ended');
});

test('adopting a VM again can declare a shared disk that the first adoption omitted', async () => {
  await startVm(join(directory, 'disk.raw'));
  const guest = { qmpPath: join(directory, 'agent.qmp') };
  await a.startGuest('qemu', 'vm', guest);
  const options = { to: 'b', disks: 'copy' } as const;
  assert.equal((await a.checkMove('vm', options)).disks.length, 1);
  const other = { qmpPath: join(directory, 'none.qmp') };
  await assert.rejects(a.startGuest('qemu', 'vm', other), { code: 'ERR_DWCP_GUEST_STATE' });
  const again = await a.startGuest('qemu', 'vm', { ...guest, sharedDisks: ['disk.raw'] });
  assert.equal(again.name, 'vm');
  assert.deepEqual((await a.migrate('vm', options, () => {})).disks, []);
});

test("after a migration, the operator's monitor socket keeps its path and the VM keeps its shutdown action", async () => {
  const [guest] = await b.guests();
  const own = join(directory, 'own.qmp');
  assert.equal(await statusBy(own), 'running');
  const listeners = await cluster.host('b').run('ss', '--unix', '--listening', '--processes');
  assert.match(listeners, new RegExp(`${realpathSync(own)} .*pid=${guest?.pid},`));
  assert.ok(commandLine(guest?.pid ?? 0).includes('shutdown=pause'));
});

test('a VM released from management keeps running through an agent restart, and can be adopted and migrated again', async () => {
  const [guest] = await b.guests();
  const pid = guest?.pid ?? 0;
  await b.releaseGuest('vm');
  assert.deepEqual(await b.guests(), []);
  await until(async () => (await b.status()).owners.length === 0, 'its name is free');
  await cluster.crash('b');
  await cluster.restart('b');
  await ready(cluster);
  assert.equal(await statusBy(join(directory, 'own.qmp')), 'running');
  const arg = commandLine(pid).find((each) => each.includes('/qmp,server=on')) ?? '';
  const qmpPath = /^unix:([^,]+)/.exec(arg)?.[1] ?? '';
  await b.startGuest('qemu', 'vm', { qmpPath, sharedDisks: [join(directory, 'disk.raw')] });
  await b.migrate('vm', { to: 'a' }, () => {});
  assert.equal((await a.guests())[0]?.state, 'running');
  assert.equal(await statusBy(join(directory, 'own.qmp')), 'running');
});
