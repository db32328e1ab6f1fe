import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { DomainSpec } from '../../../src/ports/domains.ts';
import type { StoredSpec } from '../../../src/ports/vms.ts';
import { buildStartNonce } from '../../../src/protocols/ownership/start-nonce.ts';
import { bootAction, refusalToStartProcess } from '../../../src/protocols/vms/boot.ts';
import {
  CheckDiskWriters,
  diskConflictRefusal,
  FindLocalDiskWriters,
} from '../../../src/protocols/vms/disk-writers.ts';
import { BEGIN, Scene, steps } from './scene.ts';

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
  const [first] = steps(new CheckDiskWriters('new', starting, scene.known), BEGIN);
  const last = refusalToStartProcess('new', bootAction('new', starting, scene.known), scene.known);
  assert.equal(first === 'ERR_DWCP_GUEST_STATE', last !== null);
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

test('a host reports a libvirt domain that writes to the disk, and distinguishes it from the VM by UUID', () => {
  const scene = new Scene();
  const spec = domain(block());
  scene.domains.set('d', { spec, autostart: false });
  const disks = scene.known.disksOf(spec);
  const answer = (uuid: string): string | undefined => {
    const core = new FindLocalDiskWriters(
      { type: 'findWriters', vm: 'd', starter: 'b', disks },
      scene.known,
    );
    return steps(core, BEGIN, {
      type: 'activeDomainsRead',
      domains: [{ name: 'd', uuid, disks }],
    })[1];
  };
  assert.deepEqual([answer('own'), answer('clone')], ['ok', 'ERR_DWCP_GUEST_STATE']);
});

test('of two VMs on a dead host that write to one disk, only one may start elsewhere, and neither if the host returns', () => {
  const scene = new Scene();
  const spec = domain(block());
  for (const vm of ['v', 'w']) scene.domains.set(vm, { spec, autostart: false });
  assert.ok(scene.log.apply({ type: 'upgrade', host: 'a', identity: 'a'.repeat(32) }).ok);
  const mayStart = (vm: string) => diskConflictRefusal(vm, spec, scene.known) === null;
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
