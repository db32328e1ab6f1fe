/**
 * A migration that cannot work is refused before any data is sent, by `--check`, by the migration
 * itself and by placement.
 */
import assert from 'node:assert/strict';
import {
  copyFileSync,
  existsSync,
  readFileSync,
  rmSync,
  truncateSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import { after, afterEach, before, test } from 'node:test';
import type { AdminClient } from '../../../src/agent/admin-client.ts';
import type { MigrateOptions } from '../../../src/api.ts';
import type { DemoCluster } from '../../../src/lab/cluster.ts';
import { MIB, makeQcow2 } from '../../disks/images.ts';
import { ready } from '../../util/cluster.ts';
import { startSeparateCluster } from '../../util/separate-hosts.ts';
import { until } from '../../util/until.ts';
import { OPERATORS_MONITOR, tell } from '../operator.ts';
import { directory, GUEST, qemu, qemuDirectories } from './hosts.ts';

/** Host b stands in for an older processor. */
const LESSER = ['erms=off', 'adx=off', 'family=6', 'stepping=7'].flatMap((set) => [
  '-global',
  `max-x86_64-cpu.${set}`,
]);
const HOSTS = ['a', 'b', 'c'] as const;
type Host = (typeof HOSTS)[number];

let cluster: DemoCluster;
const client = (host: Host): AdminClient => cluster.clients.get(host) ?? assert.fail(host);
const dirOf = (host: Host): string => cluster.dataDirs[HOSTS.indexOf(host)] ?? '';

before(async () => {
  cluster = await startSeparateCluster({
    settings: { group: { electionMs: 1000 } },
    settingsOf: (_, host) => ({
      qemu: { ...qemu, args: [...qemu.args, ...(host === 'b' ? LESSER : [])] },
    }),
  });
});
after(() => cluster.stop());

let count = 0;
let vm = '';
afterEach(async () => {
  // Host a looks the owner up in its own log, which may lag behind a migration between b and c.
  await ready(cluster);
  await client('a').stopVm(vm, true);
});

async function start(host: Host, args: readonly string[]): Promise<void> {
  count += 1;
  vm = `vm${count}`;
  await client(host).startGuest('qemu', vm, { args: [...GUEST, ...OPERATORS_MONITOR, ...args] });
}

async function isRefused(options: MigrateOptions, code: string, message: RegExp): Promise<void> {
  await assert.rejects(client('a').checkMove(vm, options), { code, message });
  let sentBytes = 0;
  const migration = client('a').migrate(vm, options, ({ wireBytes }) => {
    sentBytes += wireBytes;
  });
  await assert.rejects(migration, { code, message });
  assert.equal(sentBytes, 0);
  await isCleanedUp(options.to as Host);
}

/** The helper QEMU for a qcow2 image exits in the background, after the reply. */
function isCleanedUp(host: Host): Promise<unknown> {
  const isEmpty = () => qemuDirectories(cluster, HOSTS.indexOf(host)).length === 0;
  return until(isEmpty, `${host} has no QEMU left`);
}

async function refusalsOf(host: Host): Promise<string> {
  const verdict = (await client('c').explain(vm)).find((each) => each.host === host);
  return verdict?.refusals.map(({ rule, reason }) => `${rule}: ${reason}`).join() ?? 'silent';
}

async function cpuOn(host: Host): Promise<readonly unknown[]> {
  const cpus = await tell<readonly { 'qom-path': string }[]>(dirOf(host), 'query-cpus-fast');
  const values: unknown[] = [];
  for (const property of ['erms', 'adx', 'stepping', 'feature-words']) {
    values.push(await tell(dirOf(host), 'qom-get', { path: cpus.at(-1)?.['qom-path'], property }));
  }
  return values;
}

test('a migration to a host that lacks CPU features is refused with their names, and an evacuation plan avoids that host', async () => {
  await start('a', ['-cpu', 'max']);
  const { moves: migrations } = await client('c').proposePlan({ type: 'evacuate', subject: 'a' });
  assert.deepEqual(
    migrations.map(({ to }) => to),
    ['c'],
  );
  assert.equal(await refusalsOf('b'), 'machine: that host lacks the CPU features adx, erms');
  await isRefused({ to: 'b' }, 'ERR_DWCP_INCOMPATIBLE', /lacks CPU features .*: adx, erms$/);
});

test('a VM keeps its CPU features on hosts that have more, so it can migrate back', async () => {
  await start('b', ['-cpu', 'max', '-smp', '2']);
  const cpu = await cpuOn('b');
  assert.deepEqual(cpu.slice(0, 3), [false, false, 7]);
  for (const [from, to] of [
    ['b', 'a'],
    ['a', 'c'],
    ['c', 'b'],
  ] as const) {
    await client(from).checkMove(vm, { to });
    await client(from).migrate(vm, { to }, () => {});
    assert.deepEqual(await cpuOn(to), cpu, `on ${to}`);
    await until(async () => (await refusalsOf('b')) === '', 'b may have the VM');
  }
});

test("a hot-plugged device that blocks QEMU's migration is named in the refusal and in evacuation plans", async () => {
  await start('a', ['-device', 'pcie-root-port,id=p0,chassis=1']);
  assert.equal(await refusalsOf('c'), '');
  await tell(dirOf('a'), 'device_add', { driver: 'nvme', id: 'fast', serial: '1', bus: 'p0' });
  await isRefused({ to: 'c' }, 'ERR_DWCP_UNSUPPORTED', /QEMU cannot migrate .*nvme/);
  await until(async () => /^state: .*nvme/.test(await refusalsOf('c')), 'placement knows');
  const { moves: migrations, stays } = await client('c').proposePlan({
    type: 'evacuate',
    subject: 'a',
  });
  assert.deepEqual([migrations, stays.map(({ conflict }) => conflict)], [[], [['state']]]);
});

test("a migration is refused if the destination's firmware has a different size", async () => {
  const bios = join(directory, 'replaced.bin');
  copyFileSync(join(directory, 'counter.bin'), bios);
  await start('a', ['-bios', bios]);
  writeFileSync(bios, Buffer.concat([readFileSync(bios), readFileSync(bios)]));
  await isRefused({ to: 'c' }, 'ERR_DWCP_INCOMPATIBLE', /pc\.bios .* bytes at the source/);
});

test('a dry run with copied disks starts a destination QEMU, but creates no disk image', async () => {
  const [raw, rom] = [join(directory, 'disk.raw'), join(directory, 'rom.bin')];
  for (const file of [raw, rom]) writeFileSync(file, 'x');
  truncateSync(raw, MIB);
  const qcow2 = await makeQcow2(join(directory, 'disk.qcow2'), 2 * MIB, raw);
  const data = join(directory, 'data.raw');
  copyFileSync(raw, data);
  await start('a', [
    ...['-drive', `id=vda,if=virtio,format=qcow2,file=${qcow2}`],
    ...['-drive', `id=vdb,if=virtio,format=raw,file=${data}`],
    ...['-device', `loader,file=${rom},addr=0x2000000,force-raw=on`],
  ]);
  const options = { to: 'c', disks: 'copy' } as const;
  assert.equal((await client('a').checkMove(vm, options)).disks.length, 2);
  assert.equal(existsSync(join(dirOf('c'), 'disks')), false);
  await isCleanedUp('c');
  const addr = { type: 'unix', data: { path: join(directory, 'backup') } };
  await tell(dirOf('a'), 'nbd-server-start', { addr });
  await isRefused(options, 'ERR_DWCP_QMP', /NBD server already running/);
  await tell(dirOf('a'), 'nbd-server-stop');
  rmSync(rom);
  await isRefused(options, 'ERR_DWCP_GUEST_FAILED', /QEMU did not start.*rom\.bin/s);
});
