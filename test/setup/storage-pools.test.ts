import assert from 'node:assert/strict';
import { basename, dirname } from 'node:path';
import { test } from 'node:test';
import { storagePools } from '../../src/cli/setup/storage-pools.ts';

const LINKS: Record<string, string> = {
  '/srv/link': '/etc/ssh',
  '/dev/system/root': '/dev/dm-0',
  '/dev/mapper/system-root': '/dev/dm-0',
  '/dev/guests/web': '/dev/dm-1',
};

function poolFrom(xml: string, file = '/etc/libvirt/storage/pool.xml') {
  const files: Record<string, string> = {
    [file]: xml,
    '/etc/passwd': 'qemu:x:64055:1::/var/lib/libvirt:\nanna:x:1000:1::/data/users/anna:/bin/sh',
    '/proc/mounts': '/dev/mapper/system-root / ext4 rw 0 0',
  };
  const host = {
    readText: (path: string) => files[path] ?? null,
    realPath: (path: string) => LINKS[path] ?? path,
    listDirectory: (directory: string) =>
      [file, ...Object.keys(LINKS)]
        .filter((path) => dirname(path) === directory)
        .map((path) => basename(path)),
  };
  return storagePools(host, ['/srv/agent/data'])[0];
}

const poolXml = (path: string, type = 'dir') =>
  `<pool type='${type}'><target><path>${path}</path></target></pool>`;
const isAllowed = (path: string, type?: string) =>
  poolFrom(poolXml(path, type))?.exclusionReason === null;

test('libvirt storage pools of disk images become allowed storage paths', () => {
  for (const path of ['/srv/my vms', '/mnt/nfs/', '/var/lib/libvirt/ssd', '/etcetera', '/data/vms'])
    assert.ok(isAllowed(path), path);
  assert.ok(isAllowed('/dev/guests', 'logical'));
});

test('pools that are, contain or link to system or home directories are not allowed', () => {
  const paths = `/ /etc /tmp /var /var/lib/libvirt /usr/share/OVMF /dev/shm /srv/../etc /srv/link
    /root /home/bob/Downloads /data /data/users/anna/iso /srv/agent`;
  for (const path of paths.split(/\s+/)) assert.ok(!isAllowed(path), path);
});

test("a pool of devices is not allowed if it includes the host's own devices", () => {
  assert.ok(!isAllowed('/dev/system', 'logical'));
  assert.ok(!isAllowed('/dev/disk/by-path', 'iscsi'));
});

test('a transient pool is included, a Ceph pool yields its servers, and a corrupt pool yields nothing', () => {
  const state = `<poolstate>${poolXml('/srv/vms')}</poolstate>`;
  assert.deepEqual(poolFrom(state, '/run/libvirt/storage/vms.xml')?.paths, ['/srv/vms']);
  const ceph = `<pool type='rbd'><source><host name='mon1'/><host name='mon2'/></source></pool>`;
  assert.deepEqual(poolFrom(ceph)?.servers, ['mon1', 'mon2']);
  assert.match(poolFrom('<pool')?.exclusionReason ?? '', /cannot be read/);
});
