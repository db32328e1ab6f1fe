import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync, truncateSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { workingDirectoryOf } from '../../src/hypervisors/process/find.ts';
import { destinationArguments } from '../../src/hypervisors/qemu/launch/destination-arguments.ts';
import { readNetworkBackends } from '../../src/hypervisors/qemu/launch/networks.ts';
import { differenceBetween } from '../../src/hypervisors/vmm/definition.ts';
import { readDefinition } from '../../src/hypervisors/vmm/inventory.ts';
import { launchQemu, openQmp, type RunningQemu } from '../../src/hypervisors/vmm/launch.ts';
import type { Qmp } from '../../src/hypervisors/vmm/qmp.ts';
import type { QemuBinary } from '../../src/ports/vmm/host.ts';
import { WarningCollector } from '../../src/protocols/migration/warnings.ts';
import { until } from '../util/until.ts';
import { kill } from './kill.ts';

const directory = mkdtempSync(join(tmpdir(), 'dwcp-arguments-'));
const started: RunningQemu[] = [];
after(async () => {
  await Promise.all(started.map((one) => kill(one.process)));
  rmSync(directory, { recursive: true, force: true });
});

const qemu = JSON.parse(
  execFileSync('node', ['scripts/qemu.mjs'], { encoding: 'utf8', timeout: 300_000 }),
) as QemuBinary;

const MACHINE = [
  ...['-machine', 'q35', '-accel', 'tcg,tb-size=32', '-m', '64M,slots=2,maxmem=1G'],
  ...['-nic', 'none', '-display', 'none', '-S', '-smp', '1,maxcpus=2'],
];

function image(name: string): string {
  const path = join(directory, name);
  writeFileSync(path, '');
  truncateSync(path, 2 ** 20);
  return path;
}

async function start(name: string, argv: readonly string[]): Promise<[RunningQemu, Qmp]> {
  const running = await launchQemu(qemu, argv, join(directory, name), directory);
  started.push(running);
  return [running, await openQmp({ path: running.qmpPath, onEvent: () => {}, onClose: () => {} })];
}

/**
 * Starts a destination QEMU for the VM's current state. Returns how it differs from the VM, and its
 * command line.
 */
async function destinationOf(
  name: string,
  [running, qmp]: readonly [RunningQemu, Qmp],
  argv: readonly string[],
): Promise<{ readonly difference: string | null; readonly text: string }> {
  const place = workingDirectoryOf(running.process.pid);
  const vm = await readDefinition(qmp, place);
  const { pid } = running.process;
  const networks = await readNetworkBackends(qmp);
  const args = await destinationArguments({
    qmp,
    vm,
    args: argv,
    workingDirectory: place,
    networks,
    pid,
    warnings: new WarningCollector(),
  });
  const [destination, itsQmp] = await start(name, [...args, '-incoming', 'defer']);
  const found = await readDefinition(itsQmp, workingDirectoryOf(destination.process.pid));
  itsQmp.close();
  return { difference: differenceBetween(vm, found), text: args.join(' ') };
}

test('a destination QEMU reflects the hot-plugs, ejects and disk snapshots made while the VM ran', async () => {
  const [first, second, third] = [image('first.raw'), image('second.raw'), image('third.raw')];
  const argv = [
    ...[...MACHINE, '-drive', `file=${first},format=raw,if=none,id=d0`],
    ...['-device', 'virtio-blk-pci,drive=d0', '-cdrom', image('install.iso')],
    ...['-blockdev', `driver=raw,node-name=n0,file.driver=file,file.filename=${second}`],
    ...['-device', 'virtio-blk-pci,drive=n0', '-drive', 'file=relative.raw,format=raw,if=virtio'],
    ...['-device', 'pcie-root-port,id=p0,chassis=1', '-device', 'pcie-root-port,id=p1,chassis=2'],
    ...['-device', 'pcie-root-port,id=p2,chassis=3'],
  ];
  image('relative.raw');
  const vm = await start('source', argv);
  const [, qmp] = vm;
  const snapshot = { format: 'qcow2', mode: 'absolute-paths' };
  const overlay = (name: string): string => join(directory, name);
  await qmp.ask('blockdev-snapshot-sync', {
    ...snapshot,
    device: 'd0',
    'snapshot-file': overlay('d0.qcow2'),
  });
  await qmp.ask('blockdev-snapshot-sync', {
    ...snapshot,
    'node-name': 'n0',
    'snapshot-file': overlay('n0.qcow2'),
    'snapshot-node-name': 'n1',
  });
  await qmp.ask('eject', { device: 'ide2-cd0', force: true });
  rmSync(join(directory, 'install.iso'));
  await qmp.ask('blockdev-add', {
    driver: 'raw',
    'node-name': 'h0',
    file: { driver: 'file', filename: third },
  });
  await qmp.ask('device_add', { driver: 'virtio-blk-pci', id: 'hot', drive: 'h0', bus: 'p0' });
  await qmp.ask('object-add', { 'qom-type': 'iothread', id: 'io1' });
  await qmp.ask('device_add', {
    driver: 'virtio-scsi-pci',
    id: 'scsi',
    bus: 'p1',
    iothread: 'io1',
  });
  await qmp.ask('device_add', { driver: 'scsi-cd', id: 'disc', bus: 'scsi.0', serial: 'a,b' });
  const [slot] =
    await qmp.ask<readonly { readonly type: string; readonly props: object }[]>(
      'query-hotpluggable-cpus',
    );
  await qmp.ask('device_add', { driver: slot?.type, id: 'cpu1', ...slot?.props });
  await qmp.ask('netdev_add', { type: 'user', id: 'n1' });
  const nic = { driver: 'virtio-net-pci', id: 'card', netdev: 'n1', bus: 'p2', romfile: '' };
  await qmp.ask('device_add', nic);
  await qmp.ask('blockdev-add', { driver: 'null-co', 'node-name': 'nothing', 'read-zeroes': true });
  const { difference, text } = await destinationOf('destination', vm, argv);
  assert.equal(difference, null);
  assert.match(text, /-machine type=pc-q35-\d/);
  assert.match(text, new RegExp(`file=${join(directory, 'relative.raw')}`));
  qmp.close();
});

test('a destination QEMU has devices of every common kind that were plugged in', async () => {
  const argv = [
    ...['-machine', 'pc', '-accel', 'tcg,tb-size=32', '-m', '64M', '-nodefaults'],
    ...['-display', 'none', '-S', '-device', 'qemu-xhci,id=usb,p2=8,p3=8'],
  ];
  const vm = await start('kinds', argv);
  const [, qmp] = vm;
  const devices = ['balloon', 'rng', 'serial', 'keyboard', 'net', 'scsi'].map(
    (n) => `virtio-${n}-pci`,
  );
  const others = ['usb-tablet', 'usb-kbd', 'usb-hub', 'i6300esb', 'nec-usb-xhci', 'e1000'];
  for (const driver of [...devices, ...others]) {
    await qmp.ask('device_add', { driver, id: `${driver}-1` });
  }
  const { difference } = await destinationOf('same-kinds', vm, argv);
  assert.equal(difference, null);
  qmp.close();
});

test('a destination QEMU has the memory that was plugged in, in the same slots and at the same addresses', async () => {
  const vm = await start('modules', MACHINE);
  const [, qmp] = vm;
  const size = 2 ** 27;
  await qmp.ask('object-add', { 'qom-type': 'memory-backend-ram', id: 'm1', size });
  await qmp.ask('object-add', { 'qom-type': 'memory-backend-memfd', id: 'm2', size, share: true });
  await qmp.ask('device_add', { driver: 'pc-dimm', id: 'dimm1', memdev: 'm1', slot: 1 });
  await qmp.ask('device_add', { driver: 'pc-dimm', id: 'dimm2', memdev: 'm2' });
  const { difference, text } = await destinationOf('grown', vm, MACHINE);
  assert.equal(difference, null);
  for (const module of await qmp.ask<readonly { readonly data: object }[]>(
    'query-memory-devices',
  )) {
    const { slot, addr } = module.data as { readonly slot: number; readonly addr: number };
    assert.match(text, new RegExp(`"addr":${addr},"slot":${slot}`));
  }
  qmp.close();
});

test('a hot-plugged device that cannot be expressed as a QEMU argument is refused, and the error names it', async () => {
  const argv = ['-machine', 'nvdimm=on'];
  const vm = await start('module', [...MACHINE, ...argv]);
  const [, qmp] = vm;
  await qmp.ask('object-add', { 'qom-type': 'memory-backend-ram', id: 'm1', size: 2 ** 27 });
  await qmp.ask('device_add', { driver: 'nvdimm', id: 'stick1', memdev: 'm1' });
  await assert.rejects(destinationOf('none', vm, [...MACHINE, ...argv]), {
    code: 'ERR_DWCP_UNSUPPORTED',
    message: /stick1/,
  });
  qmp.close();
});

test('devices keep their bus addresses at the destination after a neighbouring device was unplugged', async () => {
  const devices = ['qemu-xhci', 'usb-tablet,id=t0', 'usb-tablet,id=t1'];
  devices.push('virtio-scsi-pci,id=scsi', 'scsi-cd,id=c0', 'scsi-cd,id=c1');
  const argv = [...MACHINE, ...devices.flatMap((device) => ['-device', device])];
  const vm = await start('gaps', argv);
  const [, qmp] = vm;
  for (const id of ['t0', 'c0']) await qmp.ask('device_del', { id });
  // QEMU frees a device's drive a little later.
  const hasDrive = async () => JSON.stringify(await qmp.ask('query-block')).includes('"c0"');
  await until(async () => !(await hasDrive()), 'the drive is freed');
  const { difference, text } = await destinationOf('same-gaps', vm, argv).finally(() =>
    qmp.close(),
  );
  assert.equal(difference, null);
  assert.match(text, /id=t1\S*,port=2/);
  assert.match(text, /id=c1\S*,scsi-id=1/);
  assert.match(text, /id=scsi\S*,addr=0x/);
});

test("a destination QEMU drops a disk's page cache even if the source had drop-cache=off", async () => {
  const drive = `file=${image('copied.raw')},format=raw,if=virtio`;
  const argv = [...MACHINE, '-drive', `${drive},file.drop-cache=off`];
  const { difference, text } = await destinationOf('dropping', await start('spared', argv), argv);
  assert.equal(difference, null);
  assert.ok(text.includes(drive), text);
  assert.doesNotMatch(text, /drop-cache/);
});

test('the VM generation id is the same at the destination, for every syntax of the vmgenid device', async () => {
  const devices = ['vmgenid', 'vmgenid,guid=auto,id=g', '{"driver":"vmgenid","guid":"auto"}'];
  for (const [index, device] of devices.entries()) {
    const argv = [...MACHINE, '-device', device];
    const vm = await start(`generation-${index}`, argv);
    const { guid } = await vm[1].ask<{ readonly guid: string }>('query-vm-generation-id');
    await destinationOf(`same-generation-${index}`, vm, argv);
    vm[1].close();
    const path = started.at(-1)?.qmpPath ?? '';
    const destination = await openQmp({ path, onEvent: () => {}, onClose: () => {} });
    assert.deepEqual(await destination.ask('query-vm-generation-id'), { guid });
    destination.close();
  }
});
