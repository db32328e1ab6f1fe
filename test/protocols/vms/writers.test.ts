import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { DomainSpec } from '../../../src/ports/domains.ts';
import type { StoredSpec } from '../../../src/ports/vms.ts';
import type { Writer, WrittenVolume } from '../../../src/ports/writers.ts';
import { buildStartNonce } from '../../../src/protocols/ownership/start-nonce.ts';
import { bootAction, refusalToStartProcess } from '../../../src/protocols/vms/boot.ts';
import { isSameVolume } from '../../../src/protocols/vms/writers/same-volume.ts';
import {
  findCopiedVm,
  type HostAnswer,
  loggedWriterRefusal,
  writerRefusal,
} from '../../../src/protocols/vms/writers/verdict.ts';
import { Scene } from './scene.ts';

const LUN = '/dev/san/1';
const block = (more = ''): string => `<disk type='block'><source dev='${LUN}'/>${more}</disk>`;
const ceph = (server: string): string =>
  `<disk type='network'><source protocol='rbd' name='vms/a'><host name='${server}'/></source></disk>`;

function domain(disk: string, sharedDisks = ['/dev/san']): DomainSpec {
  const xml = `<domain><devices>${disk}</devices></domain>`;
  return { kind: 'libvirt', uuid: 'own', xml, sharedDisks, host: 'b', epoch: 0, isSaved: false };
}

function qemu(file: string, ...more: string[]): StoredSpec {
  return {
    kind: 'qemu',
    args: ['-drive', `file=${file}`, ...more],
    sharedDisks: [file],
    localDisks: [],
  };
}

/** Whether host a refuses to start a VM while `running` runs on b. */
function isRefused(starting: StoredSpec, running: DomainSpec): boolean {
  const scene = new Scene();
  scene.domains.set('v', { spec: running, autostart: false });
  const last = refusalToStartProcess('new', bootAction('new', starting, scene.known), scene.known);
  return last !== null;
}

test('no kind of VM starts on a disk that another VM of the cluster writes to', () => {
  assert.ok(isRefused(domain(block()), domain(block())));
  assert.ok(isRefused(qemu(LUN), domain(block())));
  assert.ok(isRefused(domain(ceph('mon')), domain(ceph('mon'))));
  assert.ok(isRefused(qemu('rbd:vms/a:id=vms'), domain(ceph('mon'))));
});

test('a disk may have two writers only if both VMs declare it shared', () => {
  const shareable = domain(block('<shareable/>'));
  assert.ok(!isRefused(shareable, shareable));
  assert.ok(!isRefused(qemu(LUN, '-global', 'ide-hd.share-rw=on'), shareable));
  assert.ok(isRefused(shareable, domain(block())));
  assert.ok(isRefused(domain(block()), shareable));
});

test('allowing other writers on one disk of a VM does not allow them on its other disks', () => {
  const shareable = domain(block('<shareable/>'));
  const device = '-device scsi-hd,drive=d,share-rw=on';
  const ways = [
    (file: string) => `-drive file=${file},file.locking=off`,
    (file: string) => `-drive file=${file},id=d,if=none ${device}`,
    (file: string) =>
      `-blockdev host_device,node-name=f,filename=${file} -blockdev raw,node-name=d,file=f ${device}`,
    ...[
      '-device {"driver":"scsi-hd","drive":"d","share-rw":true}',
      '-device scsi-hd,drive=d -global scsi-hd.share-rw=on',
      '-device scsi-hd,drive=d -global driver=scsi-hd,property=share-rw,value=on',
      '-device virtio-blk,drive=d -global virtio-blk-pci.share-rw=on',
      '-device scsi-hd,drive=d,id=s -set device.s.share-rw=on',
      '-device scsi-hd,drive=d -set drive.d.file.locking=off',
    ].map((rest) => (file: string) => `-drive file=${file},id=d,if=none ${rest}`),
    (file: string) => `-drive file=${file},if=virtio -global virtio-blk-device.share-rw=on`,
  ];
  for (const share of ways) {
    const spec = (own: string, shared: string) => ({
      ...qemu(own, ...share(shared).split(' ')),
      sharedDisks: [own, shared],
    });
    assert.ok(isRefused(spec(LUN, '/dev/san/2'), shareable), share(LUN));
    assert.ok(!isRefused(spec('/dev/san/2', LUN), shareable), share(LUN));
  }
});

test('a share-rw=on that is overridden, or is for no disk, allows no other writer', () => {
  for (const rest of [
    '-device scsi-hd,drive=d,share-rw=off -global scsi-hd.share-rw=on',
    '-device scsi-hd,drive=d -global scsi-hd.share-rw=on -global scsi-hd.share-rw=off',
    '-device scsi-hd,drive=d -device scsi-cd,share-rw=on',
  ]) {
    const spec = { ...qemu(`${LUN},id=d,if=none`, ...rest.split(' ')), sharedDisks: [LUN] };
    assert.ok(isRefused(spec, domain(block('<shareable/>'))), rest);
  }
});

test('read-only users of a disk, and different disks with the same name, do not prevent a start', () => {
  assert.ok(!isRefused(domain(block()), domain(block('<readonly/>'))));
  for (const option of ['snapshot=on', 'snapshot=yes', 'readonly', 'readonly=yes'])
    assert.ok(!isRefused(qemu(`${LUN},${option}`), domain(block())), option);
  assert.ok(!isRefused(domain(block(), []), domain(block(), [])));
  assert.ok(!isRefused(domain(ceph('mon')), domain(ceph('other'))));
});

function volume(location: string, more: Partial<WrittenVolume> = {}): WrittenVolume {
  return { location, servers: [], isShared: false, isShareable: false, ...more };
}

function device(location: string, ...issued: string[]): WrittenVolume {
  return volume(location, { identity: { isDevice: true, issued, inode: null, probe: null } });
}

test('a LUN is one volume under any name or in part, and another one under the same name is not', () => {
  const lun = { ...device('/dev/sdb', 'wwid:naa.1'), isShared: true };
  assert.ok(isSameVolume(lun, device('/dev/sdc', 'wwid:naa.1'), false));
  assert.ok(isSameVolume(lun, device('/dev/sdc1', 'wwid:naa.1/part:2048'), false));
  assert.ok(!isSameVolume(lun, device('/dev/sdb', 'wwid:naa.2'), false));
});

test('a device without an identity is one volume on two hosts only if a VM declares it shared', () => {
  const link = { ...device('/dev/drbd/by-res/db'), realPath: '/dev/drbd0' };
  assert.ok(isSameVolume({ ...link, isShared: true }, device('/dev/drbd0'), false));
  assert.ok(!isSameVolume(link, device('/dev/drbd0'), false));
});

test('a file in a clone of its file system is another volume, and one with its probe is not', () => {
  const identity = { isDevice: false, issued: [], inode: { number: '7', bornNs: '1' }, probe: 'p' };
  const file = (path: string) => volume(path, { isShared: true, identity });
  assert.ok(!isSameVolume(file('/nfs/vm/disk'), file('/nfs/clone/disk'), false));
  assert.ok(isSameVolume(file('/nfs/vm/disk'), { ...file('/mnt/disk'), probes: ['p'] }, false));
});

const SHARED = volume(LUN, { isShared: true });
const STRAY: Writer = { pid: 7, startTicks: 1, program: 'dd', volumes: [volume(LUN)] };

function refusalBy(scene: Scene, ...answers: HostAnswer[]): string {
  const search = { vm: 'v', purpose: 'start', volumes: [SHARED] } as const;
  return writerRefusal(search, scene.known, answers)?.message ?? 'none';
}

test("any process with the volume prevents a start, unless some host knows it as the VM's own", () => {
  const answer = { host: 'c', isSilent: false, writers: [STRAY] };
  assert.match(refusalBy(new Scene(), answer), /process 7 \(dd\) on "c" writes to its disk/);
  const own = { ...answer, host: 'd', writers: [{ ...STRAY, vm: 'v' }] };
  assert.equal(refusalBy(new Scene(), answer, own), 'none');
});

test('a silent host blocks only the volumes that it last reported, until the VM is claimed from it', () => {
  const scene = new Scene();
  const silent = { host: 'b', isSilent: true, writers: [STRAY] };
  const elsewhere = { ...STRAY, volumes: [volume('/dev/san/2')] };
  assert.equal(refusalBy(scene, { ...silent, writers: [elsewhere] }), 'none');
  assert.match(refusalBy(scene, silent), /when that host last reported/);
  assert.ok(scene.log.apply({ type: 'upgrade', host: 'a', identity: 'a'.repeat(32) }).ok);
  const epoch = scene.log.get('v')?.epoch ?? 0;
  assert.ok(scene.log.apply({ type: 'claim', vm: 'v', epoch, host: 'a', operator: 'fencing' }).ok);
  assert.equal(refusalBy(scene, silent), 'none');
});

test("a domain copies a VM by its name or its disk, but not by the path of another host's local disk", () => {
  const vms = [{ vm: 'db', host: 'b', volumes: [SHARED, volume('/images/db')] }];
  const copied = (name: string, path: string) =>
    findCopiedVm({ domain: { name, uuid: 'u' }, volumes: [volume(path)] }, vms, 'a')?.what;
  assert.equal(copied('db', '/images/other'), 'name');
  assert.equal(copied('clone', LUN), `disk ${LUN}`);
  assert.equal(copied('clone', '/images/db'), undefined);
});

test('of two VMs on a dead host that write to one disk, only one may start elsewhere, and neither if the host returns', () => {
  const scene = new Scene();
  const spec = domain(block());
  for (const vm of ['v', 'w']) scene.domains.set(vm, { spec, autostart: false });
  assert.ok(scene.log.apply({ type: 'upgrade', host: 'a', identity: 'a'.repeat(32) }).ok);
  const mayStart = (vm: string) => loggedWriterRefusal(vm, spec, scene.known) === null;
  assert.ok(mayStart('v'));
  const epoch = scene.log.get('v')?.epoch ?? 0;
  assert.ok(scene.log.apply({ type: 'claim', vm: 'v', epoch, host: 'a', operator: 'fencing' }).ok);
  assert.deepEqual([mayStart('v'), mayStart('w')], [true, false]);
  scene.log.apply({
    type: 'begin',
    host: 'b',
    bootCount: 1,
    nonce: buildStartNonce('0'.repeat(16), '1'),
  });
  assert.ok(!mayStart('v'));
});
