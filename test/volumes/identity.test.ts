/** What tells volumes apart: probes beside real files, and names in a made-up sysfs. */

import assert from 'node:assert/strict';
import fs from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { after, test } from 'node:test';
import { uniqueDeviceNames } from '../../src/hypervisors/vmm/volumes/devices.ts';
import { realVolumeHost } from '../../src/hypervisors/vmm/volumes/host.ts';
import { findVolume, identifyVolumes } from '../../src/hypervisors/vmm/volumes/inspect.ts';
import { KeyedSerialQueue } from '../../src/hypervisors/vmm/volumes/keyed-serial-queue.ts';
import type { ImageRecord } from '../../src/ports/vmm/disk-images.ts';
import type { FoundVolume, ProbeTokenPurpose, VolumeIdentity } from '../../src/ports/volumes.ts';
import {
  areComparable,
  compareVolumeIdentity,
  mayBeUsedVolume,
  needsIdentityRenewal,
  overlaps,
} from '../../src/protocols/volumes/identity.ts';
import {
  isUnchangedFormerDevice,
  objectionToOverwrite,
} from '../../src/protocols/volumes/overwrite.ts';
import { toPromise } from '../../src/util/promised.ts';
import { runSteps, type Steps } from '../../src/util/steps.ts';
import { copiedDisk } from '../disks/images.ts';

const root = fs.mkdtempSync(join(tmpdir(), 'dwcp-volumes-'));
after(() => fs.rmSync(root, { recursive: true, force: true }));
const host = realVolumeHost();
const run = <T>(steps: Steps<T>): Promise<T> =>
  toPromise((done) => runSteps(host.clock, steps, done));
const find = (name: string) => run(findVolume(host, join(root, name)));

function write(name: string, text = 'data'): string {
  fs.mkdirSync(dirname(join(root, name)), { recursive: true });
  fs.writeFileSync(join(root, name), text);
  return name;
}

async function probe(name: string, purpose: ProbeTokenPurpose = 'log'): Promise<VolumeIdentity> {
  return (
    (await run(identifyVolumes(host, [join(root, name)], purpose)))[0]?.identity ?? assert.fail()
  );
}

test('a marker (probe) file identifies an image under any path, and does not match a copy of its directory', async () => {
  const identity = await probe(write('pool/a.raw'));
  fs.symlinkSync('pool/a.raw', join(root, 'link'));
  fs.cpSync(join(root, 'pool'), join(root, 'copy'), { recursive: true });
  const found = await Promise.all(['link', 'copy/a.raw', write('pool/b.raw'), 'none'].map(find));
  const verdicts = found.map((each) => compareVolumeIdentity(identity, each));
  assert.deepEqual(verdicts, ['same', 'different', 'different', 'missing']);
  assert.equal(fs.readFileSync(join(root, 'link'), 'utf8'), 'data');
});

test('a path that cannot be resolved is an error, not a missing volume', async () => {
  fs.symlinkSync('loop', join(root, 'loop'));
  await assert.rejects(find('loop'), { code: 'ERR_DWCP_STORAGE', message: /loop: ELOOP/ });
});

test('an equal inode does not prove two images the same, and a snapshot without the newest marker counts as different', async () => {
  await probe(write('c.raw'));
  const snapshot = await find('c.raw');
  const identity = await probe('c.raw', 'migration');
  assert.equal(compareVolumeIdentity(identity, snapshot), 'different');
  assert.equal(compareVolumeIdentity({ ...identity, probe: null }, snapshot), 'unknown');
});

test("concurrent dry runs keep each other's identity markers, and never evict the marker recorded in the log", async () => {
  const logged = await probe(write('d.raw'));
  await Promise.all(Array.from({ length: 34 }, () => probe('d.raw', 'migration')));
  const found = await find('d.raw');
  assert.deepEqual([compareVolumeIdentity(logged, found), found?.probes?.length], ['same', 33]);
});

test('a deleted identity marker file needs renewal for its own image, but not for a different file', async () => {
  const identity = await probe(write('e.raw'));
  assert.equal(needsIdentityRenewal(identity, await find('e.raw')), false);
  fs.rmSync(join(root, '.e.raw.dwcp'));
  assert.equal(needsIdentityRenewal(identity, await find('e.raw')), true);
  assert.equal(needsIdentityRenewal(identity, await find(write('f.raw'))), false);
});

test('without inode numbers, a lost identity marker is renewed only if the path still leads to the same file', async () => {
  const identity = { ...(await probe(write('g.raw'))), inode: null, probe: 'deleted' };
  const found = await find('g.raw');
  assert.deepEqual(
    [found?.localId, 'other'].map((id) => needsIdentityRenewal(identity, found, id)),
    [true, false],
  );
});

test("a file with a used volume's inode number but no known birth time is a different volume if its marker differs", async () => {
  const own = await probe(write('h.raw'));
  const used = { ...own, inode: { number: own.inode?.number ?? '', bornNs: null } };
  const found = (await find('h.raw')) ?? assert.fail();
  const verdicts = [own.probe, 'other', null].map((probe) =>
    mayBeUsedVolume(found, { ...used, probe }, true),
  );
  assert.deepEqual(verdicts, [true, false, true]);
});

test("a LUN's identity is not comparable with that of a file or Ceph image, which a gateway could export as that LUN", async () => {
  const { identity } = await device('sdx', lun(8));
  const others = [await probe(write('i.raw')), { ...identity, issued: ['rbd:f'] }, identity];
  assert.deepEqual(
    others.map((other) => areComparable(identity, other)),
    [false, false, true],
  );
});

test("a VM's former device that has since been written to needs --overwrite, even if its sampled blocks are unchanged", async () => {
  const samples = { digests: [], summary: 's', isBlank: false, isWhole: false };
  const found = { ...(await device('sdy', {})), writes: '2' };
  const evidence = { found, samples, sources: [], sourceEpoch: 2, overlappingUsedVolume: null };
  const isLeft = (writes: string, mayOverwrite: boolean): boolean => {
    const record = { state: 'left', epoch: 2, label: '', samples: 's', writes } as ImageRecord;
    return isUnchangedFormerDevice(copiedDisk({ mayOverwrite }), record, evidence);
  };
  assert.deepEqual(
    [isLeft('2', false), isLeft('1', false), isLeft('1', true)],
    [true, false, true],
  );
});

test('a blank file is not overwritten by a disk that its source says nothing about', () => {
  const identity = { isDevice: false, issued: [], inode: null, probe: null };
  const evidence = {
    found: { identity, probes: [], localId: '', label: '' },
    samples: { digests: [], summary: 's', isBlank: true, isWhole: true },
    sources: [],
    sourceEpoch: 2,
    overlappingUsedVolume: null,
  };
  const objection = objectionToOverwrite(copiedDisk({ mayOverwrite: true }), evidence);
  assert.match(objection?.why ?? '', /the source cannot be sampled/);
});

test('a serial queue runs one call at a time for each key, and keys do not wait for each other', async () => {
  const calls = new KeyedSerialQueue();
  let begun = 0;
  for (const _ of 'abcd') void calls.run('nfs', () => new Promise(() => void ++begun));
  assert.equal(await calls.run('local', async () => begun), 1);
});

async function device(name: string, attributes: object, ...lower: string[]): Promise<FoundVolume> {
  for (const [key, text] of Object.entries(attributes)) write(`${name}/${key}`, `${text}\n`);
  fs.mkdirSync(join(root, name, 'slaves'), { recursive: true });
  for (const [at, each] of lower.entries())
    fs.symlinkSync(join(root, each), join(root, name, `slaves/${at}`));
  const issued = await uniqueDeviceNames(join(root, name), root);
  const identity = { isDevice: true, issued, inode: null, probe: null };
  return { identity, probes: null, localId: name, label: '' };
}

const lun = (number: number) => ({ 'device/wwid': `naa.6001405aabbccdd${number}` });
const volume = (id: string) => ({ 'dm/uuid': `LVM-${'g'.repeat(32)}${id}` });

test('a LUN has the same identity through multipath, and overlaps its partitions, which do not overlap each other', async () => {
  const { identity: disk } = await device('sda', lun(1));
  await device('sdb', lun(1));
  assert.equal(
    compareVolumeIdentity(disk, await device('dm-0', { 'dm/uuid': 'mpath-3' }, 'sda', 'sdb')),
    'same',
  );
  assert.equal(compareVolumeIdentity(disk, await device('sdc', lun(2))), 'different');
  const { identity: first } = await device('sda/sda1', { start: 2048 });
  const { identity: second } = await device('sda/sda2', { start: 20480 });
  assert.deepEqual([overlaps(disk, first), overlaps(first, second)], [true, false]);
});

test('a partition on multipath is the same as without multipath, and carries logical volumes', async () => {
  await device('sdm', lun(9));
  const { identity: disk } = await device('dm-20', { 'dm/uuid': 'mpath-39' }, 'sdm');
  const first = await device('dm-21', { 'dm/uuid': 'part1-mpath-39' }, 'dm-20');
  const second = await device('dm-22', { 'dm/uuid': 'part2-mpath-39' }, 'dm-20');
  const { identity: plain } = await device('sdm/sdm1', { start: 2048, partition: 1 });
  assert.equal(compareVolumeIdentity(plain, first), 'same');
  assert.equal(compareVolumeIdentity(plain, second), 'different');
  const { identity: logical } = await device('dm-23', volume('m'), 'dm-21');
  assert.deepEqual(
    [disk, first.identity, second.identity].map((each) => overlaps(each, logical)),
    [true, true, false],
  );
});

test('a logical volume keeps its identity when snapshotted, and has a different one on a cloned LUN', async () => {
  await Promise.all([device('sdd', lun(3)), device('sde', lun(4))]);
  const { identity } = await device('dm-1', volume('a'), 'sdd');
  await device('dm-2', volume('a-real'), 'sdd');
  assert.equal(compareVolumeIdentity(identity, await device('dm-3', volume('a'), 'dm-2')), 'same');
  assert.equal(
    compareVolumeIdentity(identity, await device('dm-4', volume('a'), 'sde')),
    'different',
  );
  assert.equal(overlaps(identity, (await device('dm-5', volume('b'), 'sdd')).identity), false);
});

test('a mapped Ceph image is identified by its cluster, pool and id', async () => {
  await device('bus/rbd/devices/7', { cluster_fsid: 'f', pool_id: 2, image_id: 'i', snap_id: 9 });
  assert.deepEqual((await device('rbd7', {})).identity.issued, ['rbd:f:2:i:9']);
});

test('identifiers that unrelated disks share, and DRBD devices, yield no volume identity', async () => {
  await device('sdf', lun(5));
  const nameless = [
    await device('sdg', { 'device/wwid': 't10.ATA     QEMU HARDDISK QM00001' }),
    await device('sdh', { 'device/wwid': 'naa.60000000000000000e00000000010001' }),
    await device('nvme0n1', { wwid: 'eui.0000000000000000' }),
    await device('dm-6', volume('c'), 'sdf', 'sdg'),
    await device('drbd0', {}, 'sdf'),
  ];
  assert.deepEqual(
    nameless.flatMap(({ identity }) => identity.issued),
    [],
  );
});
