/** What a monitor has changed in a paused QEMU arrives in a second one, or is named. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync, truncateSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, afterEach, test } from 'node:test';
import { BARE_LAUNCH } from '../../sim/hypervisor/source/launch.ts';
import {
  readConsoleUrls,
  withCurrentVncEndpoints,
} from '../../src/hypervisors/qemu/consoles/listening.ts';
import { destinationArguments } from '../../src/hypervisors/qemu/launch/destination-arguments.ts';
import { readNetworkBackends } from '../../src/hypervisors/qemu/launch/networks.ts';
import { queryBlockDevices } from '../../src/hypervisors/qemu/runtime/blocks.ts';
import { withCurrentForwards } from '../../src/hypervisors/qemu/runtime/port-forwards.ts';
import {
  applyRunTimeState,
  describeRunTimeState,
} from '../../src/hypervisors/qemu/runtime/run-time.ts';
import { runningVm } from '../../src/hypervisors/qemu/runtime/running-vm.ts';
import {
  describeChangeSince,
  readWatchedVmConfig,
} from '../../src/hypervisors/qemu/runtime/watch.ts';
import { differenceBetween } from '../../src/hypervisors/vmm/definition.ts';
import { startIgnoreSharedGuard } from '../../src/hypervisors/vmm/direct/ignore-shared-guard.ts';
import { readDefinition } from '../../src/hypervisors/vmm/inventory.ts';
import { launchQemu, openQmp } from '../../src/hypervisors/vmm/launch.ts';
import type { Qmp } from '../../src/hypervisors/vmm/qmp.ts';
import type { QemuBinary } from '../../src/ports/vmm/host.ts';
import { sanitizeWarnings, WarningCollector } from '../../src/protocols/migration/warnings.ts';
import { toPromise } from '../../src/util/promised.ts';
import { until } from '../util/until.ts';
import { kill } from './kill.ts';

const qemu = JSON.parse(
  execFileSync('node', ['scripts/qemu.mjs'], { encoding: 'utf8', timeout: 300_000 }),
) as QemuBinary;
const directory = mkdtempSync(join(tmpdir(), 'dwcp-run-time-'));
after(() => rmSync(directory, { recursive: true, force: true }));

const MACHINE = '-machine pc -accel tcg,tb-size=16 -m 32M -display none -vga none -S';
const NO_LIMITS = { bps: 0, bps_rd: 0, bps_wr: 0, iops: 0, iops_rd: 0, iops_wr: 0 };

interface Vm {
  readonly qmp: Qmp;
  readonly qmpPath: string;
  readonly pid: number;
  readonly args: readonly string[];
  readonly end: () => Promise<void>;
}

const running: Vm[] = [];
afterEach(() => Promise.all(running.splice(0).map((vm) => vm.end())));

async function launch(args: readonly string[]): Promise<Vm> {
  const { process, qmpPath } = await launchQemu(
    qemu,
    args,
    mkdtempSync(join(directory, 'q')),
    directory,
  );
  const qmp = await openQmp({ path: qmpPath, onEvent: () => {}, onClose: () => {} });
  const end = async (): Promise<void> => {
    qmp.close();
    await kill(process);
  };
  const vm = { qmp, qmpPath, pid: process.pid, args, end };
  running.push(vm);
  return vm;
}

const start = (options: string): Promise<Vm> => launch(`${MACHINE} ${options}`.split(/\s+/));
const runMonitorCommand = ({ qmp }: Vm, line: string): Promise<string> =>
  qmp.ask('human-monitor-command', { 'command-line': line });
const get = ({ qmp }: Vm, path: string, property: string): Promise<unknown> =>
  qmp.ask('qom-get', { path, property });

function image(name: string): string {
  const path = join(directory, name);
  writeFileSync(path, '');
  truncateSync(path, 2 ** 20);
  return path;
}

async function describe({ qmp, pid, args: typed }: Vm) {
  const collector = new WarningCollector();
  const [vm, networks] = await Promise.all([
    readDefinition(qmp, directory),
    readNetworkBackends(qmp),
  ]);
  const args = await destinationArguments({
    qmp,
    vm,
    args: typed,
    workingDirectory: directory,
    networks,
    pid,
    warnings: collector,
  });
  const found = await describeRunTimeState(runningVm(qmp, pid, collector), { vm, args }, []);
  return {
    vm,
    args,
    told: JSON.parse(JSON.stringify({ ...found, warnings: collector.warningsForLaunch })),
  };
}

/** Ends the source first, because both would listen on the same sockets. */
async function runMigration(source: Vm): Promise<Vm & { readonly warnings: readonly string[] }> {
  const { vm, args, told } = await describe(source);
  await running.splice(running.indexOf(source), 1)[0]?.end();
  const destination = await launch([...args, '-incoming', 'defer']);
  assert.equal(differenceBetween(vm, await readDefinition(destination.qmp, directory)), null);
  const collector = new WarningCollector();
  await applyRunTimeState(destination.qmp, told, collector);
  const warnings = [
    ...sanitizeWarnings(told).warnings,
    ...(collector.warningsForSource?.warnings ?? []),
  ];
  return { ...destination, warnings };
}

test('I/O limits, write thresholds and properties set at run time have the same values at the destination', async () => {
  const source = await start(`-nodefaults -object iothread,id=io -object throttle-group,id=group
    -drive file=${image('a')},format=raw,if=none,id=a,throttling.bps-total=4096
    -blockdev driver=file,filename=${image('b')},node-name=b -device virtio-balloon,id=balloon
    -device virtio-blk,id=first,drive=a,bootindex=1 -device virtio-blk,id=second,drive=b,bootindex=2`);
  const { qmp } = source;
  const limits = { iops: 100, iops_max: 200, iops_max_length: 3, group: 'slow' };
  await qmp.ask('block_set_io_throttle', { device: 'a', ...NO_LIMITS });
  await qmp.ask('block_set_io_throttle', { id: 'second/virtio-backend', ...NO_LIMITS, ...limits });
  await qmp.ask('block-set-write-threshold', { 'node-name': 'b', 'write-threshold': 8192 });
  const properties = [
    ['second', 'bootindex', 3],
    ['first', 'bootindex', 2],
    ['balloon', 'guest-stats-polling-interval', 5],
    ['io', 'poll-max-ns', 0],
    ['group', 'limits', { ...((await get(source, 'group', 'limits')) as object), 'bps-read': 77 }],
  ] as const;
  for (const [path, property, value] of properties)
    await qmp.ask('qom-set', { path, property, value });
  const there = await runMigration(source);
  const [a, b] = await there.qmp.ask<{ inserted: Record<string, unknown> }[]>('query-block');
  assert.equal(a?.inserted['bps'], 0);
  assert.deepEqual(b?.inserted, { ...b?.inserted, ...limits, write_threshold: 8192 });
  for (const [path, property, value] of properties)
    assert.deepEqual(await get(there, path, property), value);
  assert.deepEqual(there.warnings, []);
});

test('objects, chardevs and drives added, changed or removed at run time are the same at the destination', async () => {
  const source = await start(`-nodefaults -netdev user,id=n -device virtio-serial
    -object filter-buffer,id=typed,netdev=n,interval=9 -object filter-buffer,id=gone,netdev=n,interval=9
    -serial null -chardev null,id=port -device pci-serial,chardev=port -chardev null,id=spare`);
  const { qmp } = source;
  const socket = (name: string): object => {
    const addr = { type: 'unix', data: { path: join(directory, name) } };
    return { type: 'socket', data: { addr, server: true, wait: false } };
  };
  await runMonitorCommand(source, 'object_del gone');
  await runMonitorCommand(
    source,
    'object_add filter-buffer,id=early,netdev=n,interval=5,position=head',
  );
  await runMonitorCommand(
    source,
    'object_add filter-buffer,id=late,netdev=n,interval=7,status=off',
  );
  await runMonitorCommand(source, 'chardev-remove spare');
  await qmp.ask('chardev-change', { id: 'serial0', backend: socket('serial') });
  await qmp.ask('chardev-change', { id: 'port', backend: socket('port') });
  await qmp.ask('chardev-add', { id: 'agent', backend: socket('agent') });
  await runMonitorCommand(source, 'device_add virtserialport,chardev=agent,id=channel');
  await runMonitorCommand(
    source,
    `drive_add 0 if=none,id=c,format=raw,cache=writethrough,file=${image('c')}`,
  );
  await runMonitorCommand(source, 'device_add virtio-blk,drive=c,id=disk');
  const inspect = async (vm: Vm): Promise<string[]> => [
    ...(await runMonitorCommand(vm, 'info chardev'))
      .split('\n')
      .filter((line) => /^(ser|port|ag|sp)/.test(line))
      .sort(),
    ...((await runMonitorCommand(vm, 'info network')).match(/- \w+:/g) ?? []),
    String(await get(vm, 'late', 'status')),
    /Cache mode: +(\w+)/.exec(await runMonitorCommand(vm, 'info block c'))?.[1] ?? '',
  ];
  const before = await inspect(source);
  assert.deepEqual(before.slice(3), ['- early:', '- typed:', '- late:', 'off', 'writethrough']);
  const there = await runMigration(source);
  assert.deepEqual(await inspect(there), before);
  assert.deepEqual(there.warnings, []);
});

test("a hot-plugged CD drive and NIC do not suppress QEMU's default devices at the destination", async () => {
  const source = await start('-device virtio-scsi');
  for (const line of [
    'device_add scsi-cd,id=c',
    'netdev_add user,id=n',
    'device_add e1000,netdev=n,id=e',
  ])
    assert.equal(await runMonitorCommand(source, line), '');
  const watched = await readWatchedVmConfig(source.qmp);
  const change = () => describeChangeSince(watched, source.qmp, queryBlockDevices(source.qmp));
  assert.equal(await change(), null);
  await runMonitorCommand(source, 'hostfwd_add n tcp:127.0.0.1:0-:22');
  assert.match((await change()) ?? '', /^port forward .* was added$/);
  const forward = /HOST_FORWARD\] +\d+( .*)/.exec(
    await runMonitorCommand(source, 'info usernet'),
  )?.[1];
  const there = await runMigration(source);
  assert.ok(forward && (await runMonitorCommand(there, 'info usernet')).includes(forward));
});

test("an unplugged CD drive and a deleted network do not bring back QEMU's default devices at the destination", async () => {
  const source = await start('-device virtio-scsi -device scsi-cd,id=c -netdev user,id=n');
  for (const line of ['device_del c', 'netdev_del n'])
    assert.equal(await runMonitorCommand(source, line), '');
  const isFreed = async () => !(await runMonitorCommand(source, 'info block')).includes('c:');
  await until(isFreed, 'the drive is freed');
  assert.deepEqual((await runMigration(source)).warnings, []);
});

test('hostfwd options are rewritten only if the port forwards have changed, in every option syntax', () => {
  const forwards = ['tcp::2222-10.0.2.15:22', 'udp:127.0.0.1:53-10.0.2.20:53'];
  const rewritten = (name: string, value: string, id: string | null) =>
    withCurrentForwards([{ name, value }], [{ id, forwards }]).map((option) => option.value);
  const same = 'user,hostfwd=::2222-:22,hostfwd=udp:127.0.0.1:53-10.0.2.20:53';
  assert.deepEqual(rewritten('nic', same, null), [same]);
  assert.deepEqual(rewritten('netdev', 'user,id=n,hostfwd=::80-:80,hostfwd=::2222-:22', 'n'), [
    `type=user,id=n,hostfwd=::2222-:22,hostfwd=${forwards[1]}`,
  ]);
  const [json] = rewritten('netdev', '{"type":"user","id":"n"}', 'n');
  assert.deepEqual(JSON.parse(json ?? '').hostfwd, [{ str: forwards[0] }, { str: forwards[1] }]);
  assert.deepEqual(rewritten('m', '1G', null), [
    '1G',
    'nic',
    `type=user,hostfwd=${forwards.join(',hostfwd=')}`,
  ]);
});

test('run-time state that cannot be migrated causes a warning or a refusal that names it', async () => {
  const source = await start(`-nodefaults -d guest_errors -device virtio-serial
    -blockdev driver=file,filename=${image('d')},node-name=d -device virtio-blk,drive=d`);
  const { qmp } = source;
  const watched = await readWatchedVmConfig(qmp);
  await runMonitorCommand(source, 'object_add secret,id=key,data=hunter2');
  await runMonitorCommand(source, `chardev-add file,id=log,path=${join(directory, 'log')}`);
  await runMonitorCommand(source, 'netdev_add user,id=idle');
  await qmp.ask('blockdev-add', { driver: 'file', filename: image('e'), 'node-name': 'e' });
  await qmp.ask('block-dirty-bitmap-add', { node: 'e', name: 'lost' });
  await qmp.ask('block-dirty-bitmap-add', { node: 'd', name: 'kept' });
  assert.match(
    (await describeChangeSince(watched, qmp, queryBlockDevices(qmp))) ?? '',
    /was added$/,
  );
  const { told, args } = await describe(source);
  const named = [
    'object key',
    'chardev log',
    'network idle',
    '/e open',
    '"lost"',
    '-d guest_errors',
  ];
  const counts = named.map((name) => told.warnings.filter((w: string) => w.includes(name)).length);
  assert.deepEqual([counts, told.warnings.length], [named.map(() => 1), named.length]);
  assert.deepEqual(told.bitmaps, [{ node: 'd', alias: 'd', names: ['kept'], bits: 16 }]);
  assert.doesNotMatch(JSON.stringify([told, args]), /hunter2/);

  const slot = { name: 'the device in PCI slot 9.0', value: '8086:100e', isVital: true };
  const wanting = applyRunTimeState(
    qmp,
    { ...BARE_LAUNCH, runTime: [...told.runTime, slot] },
    new WarningCollector(),
  );
  await assert.rejects(wanting, /slot 9.0 is 8086:100e at the source and missing/);
  const addr = { type: 'unix', data: { path: join(directory, 'nbd') } };
  await qmp.ask('nbd-server-start', { addr });
  await qmp.ask('block-export-add', { type: 'nbd', id: 'backup', 'node-name': 'd' });
  await assert.rejects(describe(source), /NBD export "backup"/);
  await runMonitorCommand(source, 'device_add virtserialport,chardev=log,id=port');
  await assert.rejects(describe(source), /chardev log \(file\)/);
  await runMonitorCommand(source, 'object_add cryptodev-backend-builtin,id=unknown');
  await assert.rejects(describe(source), /object unknown \(cryptodev-backend-builtin\)/);
});

test('a VM survives the question where its VNC console listens, with or without a video card', async () => {
  const [first, second] = [join(directory, 'vnc-1'), join(directory, 'vnc-2')];
  const displays = `-vnc unix:${first} -vnc unix:${second},id=second`;
  for (const [devices, paths] of [
    ['', [first]],
    ['-nodefaults -device VGA', [first, second]],
    ['-nodefaults', [first, second]],
  ] as const) {
    const { qmp, args } = await start(`${devices} ${displays}`.trim());
    const urls = paths.map((path) => `vnc+unix://${path}`);
    assert.deepEqual((await readConsoleUrls(qmp, args)).toSorted(), urls, devices);
    assert.deepEqual(await withCurrentVncEndpoints(qmp, args), args);
    await running.pop()?.end();
  }
});

test('an open image that a snapshot could put on top of a disk refuses a migration, or aborts one that has begun', async () => {
  const source = await start(`-nodefaults
    -blockdev driver=file,filename=${image('base')},node-name=base -device virtio-blk,drive=base`);
  const { qmp } = source;
  const watched = await readWatchedVmConfig(qmp);
  const filename = join(directory, 'top.qcow2');
  execFileSync('qemu-img', ['create', '-q', '-f', 'qcow2', filename, '1M']);
  const file = { driver: 'file', filename };
  await qmp.ask('blockdev-add', { driver: 'qcow2', 'node-name': 'top', backing: null, file });
  const change = await describeChangeSince(watched, qmp, queryBlockDevices(qmp));
  assert.equal(change, `unused image ${filename} was added`);
  await assert.rejects(describe(source), /top.qcow2 open for no device/);
  await qmp.ask('blockdev-snapshot', { node: 'base', overlay: 'top' });
  await describe(source);
});

test('an overlay on the command line refuses a migration, and a disk that a mirror has replaced does not', async () => {
  const node = (name: string): string => {
    const file = join(directory, name);
    execFileSync('qemu-img', ['create', '-q', '-f', 'qcow2', file, '1M']);
    return `-blockdev driver=qcow2,node-name=${name},file.driver=file,file.filename=${file}`;
  };
  const source = await start(
    `-nodefaults ${node('disk')} ${node('dis')} -device virtio-blk,drive=disk`,
  );
  await assert.rejects(describe(source), /dis open for no device/);
  const { qmp } = source;
  await qmp.ask('blockdev-mirror', { 'job-id': 'j', device: 'disk', target: 'dis', sync: 'full' });
  await until(() => qmp.ask('job-complete', { id: 'j' }).catch(() => null), 'the mirror is ready');
  await until(async () => (await qmp.ask<unknown[]>('query-jobs')).length === 0, 'the mirror ends');
  await describe(source);
});

test('a QEMU saves its RAM again once its agent has left a direct switchover', async () => {
  const { qmp, qmpPath, pid } = await start('-nodefaults -qmp unix:own.qmp,server=on,wait=off');
  const capabilities = [{ capability: 'x-ignore-shared', state: true }];
  await qmp.ask('migrate-set-capabilities', { capabilities });
  const guard = startIgnoreSharedGuard(pid, [qmpPath]);
  qmp.close();
  guard.trigger();
  const own = await openQmp({
    path: join(directory, 'own.qmp'),
    onEvent: () => {},
    onClose: () => {},
  });
  const isOff = async () =>
    JSON.stringify(await own.ask('query-migrate-capabilities')).includes(
      '{"state":false,"capability":"x-ignore-shared"}',
    );
  await until(isOff, 'the capability is off').finally(() => own.close());
});

test('500 concurrent QMP queries are all answered, and a later stop command overtakes them', async () => {
  const { qmp } = await launch(MACHINE.split(' '));
  const asked = Array.from({ length: 500 }, () => qmp.ask<{ running: boolean }>('query-status'));
  await toPromise((done) => qmp.execute('stop', {}, done));
  assert.ok((await Promise.all(asked)).every(({ running }) => running === false));
});
