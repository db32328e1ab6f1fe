/**
 * Real agents migrate a VM with every kind of disk. Its firmware continuously writes and checks the
 * first disk.
 */
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { readFileSync, statSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { after, before, test } from 'node:test';
import type { MigrateOptions, MigrationProgress, MovedDisk } from '../../src/api.ts';
import { ImageRecords } from '../../src/hypervisors/vmm/disks/images/records.ts';
import { readDrives } from '../../src/hypervisors/vmm/inventory.ts';
import type { Qmp } from '../../src/hypervisors/vmm/qmp.ts';
import { type Host, Hosts } from '../lifecycles/hosts.ts';
import { inspectVm, withMonitor } from '../lifecycles/vm.ts';
import { hasEnded } from '../util/cluster.ts';
import { until } from '../util/until.ts';
import { asGuest, contentOf, loopDevice, MIB, makeQcow2, writeImageRecord } from './images.ts';

/** The name becomes part of paths on QEMU's command line. */
const VM = 'web "1", old';
const MEMORY_BYTES = 8 * MIB;
/** What each drive must hold. */
const model = { data: randomBytes(4 * MIB), top: randomBytes(4 * MIB), disc: randomBytes(MIB) };
let hosts: Hosts;
let at: Host;
let args: readonly string[];
let turn = 0;

const path = (name: string): string => join(dirname(hosts.firmware), name);
const host = (id: string): Host => hosts.all.find((each) => each.id === id) as Host;
const monitor = <T>(work: (qmp: Qmp) => Promise<T>): Promise<T> =>
  withMonitor(at.dataDir, 'op', work);

before(async () => {
  hosts = await Hosts.start('internet');
  at = host('a');
  writeFileSync(path('data.raw'), model.data);
  writeFileSync(path('base.raw'), model.top);
  writeFileSync(path('disc.iso'), model.disc);
  await makeQcow2(path('disk.qcow2'), MIB);
  await makeQcow2(path('top.qcow2'), 4 * MIB, path('base.raw'));
  const file = (name: string) => ({ driver: 'file', filename: path(name) });
  const nodes = [
    { 'node-name': 'base', driver: 'raw', 'read-only': true, file: file('base.raw') },
    { 'node-name': 'top-file', ...file('top.qcow2') },
    { 'node-name': 'top', driver: 'qcow2', file: 'top-file', backing: 'base' },
  ];
  args = [
    ...[
      '-machine',
      'pc,memory-backend=ram',
      '-m',
      `${MEMORY_BYTES / MIB}M`,
      '-accel',
      'tcg,tb-size=8',
    ],
    ...['-object', `memory-backend-memfd,id=ram,size=${MEMORY_BYTES},share=on`],
    ...['-nodefaults', '-display', 'none', '-bios', hosts.firmware],
    ...['-drive', `id=disk,index=0,file=${path('disk.qcow2')}`],
    ...['-drive', `id=disc,index=2,media=cdrom,file=${path('disc.iso')}`],
    ...['-drive', `id=san,if=virtio,format=raw,file=${hosts.image('san.raw')}`],
    ...['-drive', `id=data,if=none,format=raw,file=${path('data.raw')}`],
    ...nodes.flatMap((node) => ['-blockdev', JSON.stringify(node)]),
    ...['data', 'top'].flatMap((id) => ['-device', `virtio-blk-pci,drive=${id},id=${id}`]),
    ...['-chardev', 'socket,id=op,path=@RUN@/op,server=on,wait=off', '-mon', 'op,mode=control'],
  ];
  await at.client.startGuest('qemu', VM, { args, sharedDisks: [path('san.raw')] });
});
after(() => hosts?.stop());

/**
 * Writes to the disks, migrates the VM, and compares every drive on the destination with its
 * expected content.
 */
async function migrate(
  to: string,
  options: Partial<MigrateOptions> = {},
  onProgress: (progress: MigrationProgress) => void = () => {},
): Promise<Record<string, MovedDisk>> {
  turn += 1;
  for (const name of ['data', 'top'] as const) {
    model[name].fill(turn, turn * 70_144, turn * 70_144 + 5_120);
    await monitor((qmp) => asGuest(qmp, name, `write -P ${turn} ${turn * 70_144} 5120`));
  }
  await calm();
  const { disks, verified, memory } = await at.client.migrate(
    VM,
    { to, disks: 'copy', ...options },
    onProgress,
  );
  at = host(to);
  assert.equal(memory, 'direct');
  assert.ok(verified && disks.every((disk) => disk.verified), JSON.stringify(disks));
  await monitor(async (qmp) => {
    for (const [name, content] of Object.entries(model)) {
      assert.ok(content.equals(await contentOf(qmp, name, path('look'))), `${name} is whole`);
    }
    await inspectVm(qmp);
  });
  return Object.fromEntries(disks.map((disk) => [disk.name, disk]));
}

/** Waits for the destination's cleanup, which continues after the source has replied. */
async function calm(): Promise<void> {
  await hosts.ready();
  await until(async () => {
    const migrations = await Promise.all(hosts.all.map(({ client }) => client.migrations()));
    const logs = await Promise.all(hosts.all.map(({ client }) => client.status()));
    const owners = logs.flatMap((status) => status.owners);
    return migrations.flat().every(hasEnded) && owners.every(({ movingTo }) => movingTo === null);
  }, 'no move is under way');
}

function assertLittleSent(...disks: readonly (MovedDisk | undefined)[]): void {
  for (const disk of disks) assert.ok(disk && disk.wireBytes < MIB / 8, JSON.stringify(disk));
}

async function basesOfTop(): Promise<readonly string[] | undefined> {
  const drives = await monitor((qmp) => readDrives(qmp, '/'));
  return drives.find(({ medium }) => medium?.nodeName === 'top')?.medium?.backingFiles;
}

test('a disk is never copied into a file that is in use', async () => {
  const onItself = { diskChoices: { data: path('data.raw') }, overwriteDisks: true };
  await assert.rejects(migrate('b', onItself), /a process uses it/);
  await calm();
  await assert.rejects(
    at.client.checkMove(VM, { to: 'b', disks: 'copy', ...onItself }),
    /a process uses it/,
  );
  assert.deepEqual(new ImageRecords(host('b').dataDir).of(VM), []);
});

test('raw and qcow2 disks are copied, but not a shared disk, or a backing file or CD image that the destination has', async () => {
  const disks = await migrate('b');
  assert.deepEqual(Object.keys(disks).sort(), ['data', 'disc', 'disk', 'top']);
  assertLittleSent(disks['top'], disks['disc']);
  assert.equal(disks['disc']?.file, path('disc.iso'));
  assert.deepEqual(await basesOfTop(), [path('base.raw')]);
  await calm();
  // The VM still writes to its shared disk, which would be refused first.
  const otherDisk = hosts.image('other.raw');
  const ownArgs = args.map((arg) => arg.replace(path('san.raw'), otherDisk));
  await assert.rejects(
    host('a').client.startGuest('qemu', 'copy', { args: ownArgs }),
    /migrated away and took its disk .*\(epoch 2\)/,
  );
});

test('migrating back reuses the old images and sends only the changes, and a paused VM stays paused', async (t) => {
  await monitor((qmp) => qmp.ask('stop'));
  // Also after a failure, because a later test waits for the guest's writes.
  t.after(() => monitor((qmp) => qmp.ask('cont')));
  const disks = await migrate('a');
  assertLittleSent(...Object.values(disks));
  assert.deepEqual(
    [disks['data']?.file, disks['top']?.file],
    [path('data.raw'), path('top.qcow2')],
  );
  assert.equal((await monitor(inspectVm)).status, 'paused');
});

test('progress includes disk bytes, a retry reuses a cancelled copy, and a disk without its backing file is flattened', async () => {
  // All hosts in this test share one file system, so write a record that stops c from reusing the
  // base image.
  const base = { vm: 'other', disk: 'base', file: path('base.raw'), format: 'raw', sizeBytes: 0 };
  await writeImageRecord(host('c').dataDir, {
    ...base,
    state: 'here',
    epoch: 1,
    migrationId: '',
    writtenMs: 0,
  });
  const diskChoices = { data: path('data-c.raw'), disc: path('disc-c.iso') };
  const reports: MigrationProgress[] = [];
  const migration = migrate('c', { diskChoices, maxBandwidth: MIB }, (each) => reports.push(each));
  const cancelled = assert.rejects(migration, { code: 'ERR_DWCP_CANCELLED' });
  const writtenBytes = (): number =>
    (statSync(diskChoices.data, { throwIfNoEntry: false })?.blocks ?? 0) * 512;
  await until(() => writtenBytes() >= MIB / 4, 'a part of the disk has landed');
  // The guest list shows the migration only after the agent next polls the guest.
  const currentMigrationId = async () => (await at.client.guests())[0]?.migrationId ?? '';
  await until(async () => (await currentMigrationId()) !== '', 'the guest is listed with its move');
  const firstSent = () => reports.find(({ rawBytes }) => rawBytes > 0);
  await until(() => firstSent() !== undefined, 'progress tells of sent bytes');
  await at.client.cancel(await currentMigrationId());
  await cancelled;
  // Disks are copied first, so when the first bytes are reported, all memory is still unsent.
  const { totalBytes = 0, remainingBytes = 0 } = firstSent() ?? {};
  assert.ok(totalBytes >= MEMORY_BYTES + model.data.length, `${totalBytes} bytes in all`);
  assert.ok(remainingBytes > MEMORY_BYTES, `${remainingBytes} bytes remain`);
  const { data, disc } = await migrate('c', { diskChoices });
  assert.ok(data && data.wireBytes < 3.9 * MIB, JSON.stringify(data));
  assert.equal(disc?.file, diskChoices.disc);
  assert.deepEqual(await basesOfTop(), []);
});

test('a VM that returns to a former host sends only disk differences, and loses no write made while awaiting cutover', async () => {
  assertLittleSent(...Object.values(await migrate('b', { cutoverAt: Date.now() + 3_000 })));
  const { count } = await monitor(inspectVm);
  // The guest reads each of its 32 sectors before it writes that sector again.
  await until(
    async () => (await monitor(inspectVm)).count > count + 32,
    'the guest has checked its disk',
    { everyMs: 200, withinMs: 480_000 },
  );
});

test('raw and qcow2 disks migrate onto larger block devices that hold old data, and on to another host', async (t) => {
  const old = randomBytes(5 * MIB);
  const [data, top] = ['lv-data', 'lv-top'].map((name) => loopDevice(path(name), old));
  const tight = loopDevice(path('lv-tight'), old.subarray(MIB));
  if (!data || !top || !tight) return t.skip('no loop devices');
  await assert.rejects(migrate('c', { diskChoices: { top } }), /cannot tell whose data/);
  await assert.rejects(
    migrate('c', { diskChoices: { top: tight }, overwriteDisks: true }),
    /too small/,
  );
  assert.ok(readFileSync(top).equals(old));
  const disks = await migrate('c', {
    diskChoices: { data, top, disk: tight },
    overwriteDisks: true,
  });
  assert.deepEqual([disks['data']?.file, disks['top']?.file], [data, top]);
  assert.ok(readFileSync(data).equals(Buffer.concat([model.data, old.subarray(4 * MIB)])));
  // The disc travels whole: it now lies in the data directory of c, and b never had its own copy.
  const back = await migrate('b');
  assertLittleSent(back['data'], back['top'], back['disk']);
});
