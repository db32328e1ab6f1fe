/** Real agents on separate hosts. A SAN volume is one file under a loop device for each host. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import fs from 'node:fs';
import { join } from 'node:path';
import { after, afterEach, before, test } from 'node:test';
import type { MigrateOptions } from '../../src/api.ts';
import type { DwcpError } from '../../src/util/errors.ts';
import { loopDevice, MIB, makeQcow2, testQemu } from '../disks/images.ts';
import { settled } from '../util/cluster.ts';
import { parseMigrateFlags } from '../util/migrate-flags.ts';
import { type SeparateCluster, startSeparateCluster } from '../util/separate-hosts.ts';
import { until } from '../util/until.ts';

const [DATA, OTHER, BLANK] = [randomBytes(MIB), randomBytes(MIB), Buffer.alloc(MIB)];
let cluster: SeparateCluster;

const on = (host: string) => cluster.clients.get(host) ?? assert.fail();
const local = (name: string): string => join(cluster.local, name);
const at = (host: string, name: string): string => cluster.host(host).file(name);
const overwriting = (file: string) => ({ diskChoices: { vda: file }, overwriteDisks: true });
const NO_LOOP = 'no loop devices';

before(async () => {
  const { binary, args, env } = testQemu();
  const settings = { qemu: { binary, args, env }, group: { electionMs: 1000 } };
  cluster = await startSeparateCluster({ nodes: ['a', 'b'], settings });
});
after(() => cluster.stop());
afterEach(async () => {
  await settled(cluster);
  for (const host of 'ab')
    for (const { name } of await on(host).guests()) await on(host).stopVm(name, true);
});

/** Attaches one volume to each of `hosts`. Its file is removed, so that it has no identity. */
function attach(name: string, hosts: string, content: Buffer): boolean {
  const store = join(cluster.shared, `${name}-${hosts}`);
  for (const host of hosts) {
    const device = loopDevice(store, content);
    if (device === null) return false;
    fs.symlinkSync(device, at(host, name));
  }
  fs.rmSync(store);
  return true;
}

function assertHolds(host: string, name: string, content: Buffer): void {
  const args = [`if=${at(host, name)}`, 'iflag=direct', 'bs=1M', 'status=none'];
  assert.ok(execFileSync('dd', args, { maxBuffer: 2 * MIB }).equals(content), `${name} on ${host}`);
}

function specOf(file: string, isShared: boolean, device = '') {
  const args = [
    ...['-machine', 'pc,accel=tcg', '-m', '4M', '-nodefaults', '-display', 'none'],
    ...[
      '-drive',
      `id=vda,if=none,format=raw,file=${file}`,
      '-device',
      `virtio-blk,drive=vda${device}`,
    ],
  ];
  const [sharedDisks, localDisks] = isShared ? [[file], []] : [[], [file]];
  return { kind: 'qemu', args, sharedDisks, localDisks } as const;
}

async function start(vm: string, file: string, isShared = false, device = ''): Promise<void> {
  await on('a').defineVm(vm, specOf(file, isShared, device));
  await on('a').startVm(vm, 'a');
}

async function migrate(vm: string, { to = 'b', ...options }: Partial<MigrateOptions> = {}) {
  await settled(cluster);
  return on(to === 'b' ? 'a' : 'b').migrate(
    vm,
    { to, maxDowntimeMs: 10_000, ...options },
    () => {},
  );
}

/** Returns the options that the refusal's hint advises first. */
async function refused(vm: string, options: Partial<MigrateOptions>, why: RegExp) {
  const { message, hint } = await migrate(vm, options).then(
    () => assert.fail(`${vm} has migrated`),
    (error: DwcpError) => error,
  );
  assert.match(message, why);
  const disk = /--disk '?(vda=(?:shared|\/[^\s']+))/.exec(hint ?? '')?.slice(1) ?? [];
  return parseMigrateFlags(
    ...disk.flatMap((choice) => ['--disk', choice]),
    ...(/--overwrite/.exec(hint ?? '') ?? []),
  );
}

test("a SAN volume is never copied onto itself, and following the error's hint migrates the VM", async (t) => {
  if (!attach('lun', 'ab', DATA)) return t.skip(NO_LOOP);
  await start('san', local('lun'));
  await assert.rejects(
    on('a').checkMove('san', { to: 'b', ...overwriting(local('lun')) }),
    /holds data/,
  );
  await refused('san', overwriting(local('lun')), /holds data/);
  const advised = await refused('san', { diskChoices: { vda: local('lun') } }, /holds data/);
  const { disks, warnings } = await migrate('san', advised);
  assert.deepEqual(disks, []);
  assert.match(warnings.join(), /lun is not proven to be the same volume on a and b/);
  assertHolds('b', 'lun', DATA);
});

test('overwriting is refused if both the source and the target volume are blank', async (t) => {
  if (!attach('new', 'ab', BLANK)) return t.skip(NO_LOOP);
  await start('new', local('new'));
  await refused('new', overwriting(local('new')), /as blank as/);
});

test('a target volume with other data is refused, but a VM can migrate to a blank volume and back to its old one', async (t) => {
  if (!attach('lv', 'a', DATA) || !attach('lv', 'b', OTHER) || !attach('free', 'b', BLANK))
    return t.skip(NO_LOOP);
  await start('lv', local('lv'));
  const sharing = await refused('lv', overwriting(local('lv')), /holds data/);
  await refused('lv', sharing, /on b that path holds other data/);
  await migrate('lv', await refused('lv', { diskChoices: { vda: local('free') } }, /block device/));
  assertHolds('b', 'lv', OTHER);
  assertHolds('b', 'free', DATA);
  assert.equal((await migrate('lv', { to: 'a', disks: 'auto' })).disks[0]?.file, local('lv'));
  fs.writeFileSync(at('b', 'free'), OTHER, { flag: 'r+' });
  await refused('lv', { disks: 'auto' }, /holds data/);
});

test("a file that is proven shared needs no declaration, and cannot be another VM's copy target", async () => {
  const file = join(cluster.shared, 'found.raw');
  fs.writeFileSync(file, DATA);
  fs.linkSync(file, `${file}.link`);
  await start('found', file);
  const { disks, warnings } = await migrate('found');
  assert.deepEqual([disks, warnings], [[], []]);
  await settled(cluster);
  await on('b').stopVm('found', true);
  fs.writeFileSync(at('a', 'own.raw'), OTHER);
  await start('own', local('own.raw'));
  await refused('own', overwriting(`${file}.link`), /"found" has its disk/);
  await refused('own', {}, /not declared shared/);
  assert.ok(!fs.existsSync(at('a', '.own.raw.dwcp')));
});

test('a disk that other VMs may write to is not copied', async () => {
  fs.writeFileSync(at('a', 'quorum.raw'), DATA);
  await start('quorum', local('quorum.raw'), false, ',share-rw=on');
  await refused('quorum', { disks: 'auto' }, /share-rw=on/);
});

test("a host with only a copy of a shared disk refuses the VM's migration, and its start until --disks-are-current", async () => {
  fs.mkdirSync(at('a', 'nfs'));
  fs.writeFileSync(at('a', 'nfs/db.raw'), DATA);
  await start('db', local('nfs/db.raw'), true);
  await until(() => fs.existsSync(at('a', 'nfs/.db.raw.dwcp')), 'the disk has a probe');
  fs.cpSync(at('a', 'nfs'), at('b', 'nfs'), { recursive: true });
  await refused('db', {}, /db.raw is not shared between a and b/);
  const current = { ...specOf(local('nfs/db.raw'), true), disksAreCurrent: true };
  // Said of a running VM, this changes nothing.
  await on('a').defineVm('db', current);
  await on('a').stopVm('db', true);
  await assert.rejects(on('a').startVm('db', 'b'), {
    message: /db.raw on b is not the volume that "db" last wrote to on a/,
    hint: /--disks-are-current/,
  });
  await on('b').defineVm('db', current);
  await on('b').startVm('db', 'b');
  assert.ok(fs.readFileSync(at('a', 'nfs/db.raw')).equals(DATA));
});

test('a VM does not start on a replica that has diverged, until --disks-are-current', async (t) => {
  if (!attach('drbd', 'a', DATA) || !attach('drbd', 'b', OTHER)) return t.skip(NO_LOOP);
  await start('replica', local('drbd'), true);
  await on('a').stopVm('replica', true);
  await assert.rejects(on('b').startVm('replica', 'b'), {
    message: /drbd on b lacks what "replica" last wrote to it on a/,
    hint: /--disks-are-current/,
  });
  await on('b').defineVm('replica', { ...specOf(local('drbd'), true), disksAreCurrent: true });
  await on('b').startVm('replica', 'b');
});

test('a VM starts on another host after its shared volume was edited offline', async (t) => {
  if (!attach('edited', 'ab', DATA)) return t.skip(NO_LOOP);
  await start('edited', local('edited'), true);
  await on('a').stopVm('edited', true);
  const args = [
    `of=${at('a', 'edited')}`,
    'iflag=fullblock',
    'oflag=direct',
    'bs=1M',
    'status=none',
  ];
  execFileSync('dd', args, { input: OTHER });
  await on('b').startVm('edited', 'b');
});

test("a VM with an overlay does not migrate if its backing file's path is a different device at the destination", async (t) => {
  if (!attach('base', 'a', DATA) || !attach('base', 'b', OTHER)) return t.skip(NO_LOOP);
  const top = join(cluster.shared, 'top.qcow2');
  await makeQcow2(top, MIB, local('base'));
  const spec = specOf(top, true);
  const args = spec.args.map((arg) => arg.replace('format=raw', 'format=qcow2'));
  await on('a').defineVm('thin', { ...spec, args, sharedDisks: [top, local('base')] });
  await on('a').startVm('thin', 'a');
  await refused('thin', {}, /a backing file of disk "vda", has other content/);
});
