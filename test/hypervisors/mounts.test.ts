import assert from 'node:assert/strict';
import { mkdtempSync, realpathSync, rmSync, symlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, dirname, join } from 'node:path';
import { after, test } from 'node:test';
import { requireMounts } from '../../src/hypervisors/host/mounts.ts';
import { UsedMounts } from '../../src/hypervisors/host/used-mounts.ts';

const root = realpathSync(mkdtempSync(join(tmpdir(), 'dwcp-mounts-')));
after(() => rmSync(root, { recursive: true }));
symlinkSync('vms', `${root}/link`);

const used = new UsedMounts(`${root}/data`);
const IMAGE = `${root}/vms/a.qcow2`;
const FSTAB = {
  '/etc/fstab': `# x ${root} nfs\nnas:/vms\t${root}/vms/ nfs nofail 0 0\n/dev/x none swap`,
};
const REFUSED = { code: 'ERR_DWCP_NOT_MOUNTED', message: /vms is not mounted/ };

function check(settings: unknown, files: Readonly<Record<string, string>>): Promise<void> {
  return requireMounts('v', settings, used, {
    readText: (path) => files[path] ?? null,
    listDirectory: (at) =>
      Object.keys(files).flatMap((path) => (dirname(path) === at ? basename(path) : [])),
  });
}

test("a file under an unmounted mount point is refused, however the VM's configuration refers to it", async () => {
  const pool = { '/etc/libvirt/storage/p.xml': `<pool><path>${root}/vms</path></pool>` };
  for (const text of [
    IMAGE,
    `id=root,file=${IMAGE},if=virtio`,
    `{"driver":"file","filename":"${IMAGE}"}`,
    `${root}/link/a.qcow2`,
    `${root}/other/..//vms/a.qcow2`,
    `<domain><devices><disk><source file='${IMAGE}'/></disk></devices></domain>`,
    `<domain><os><nvram>${IMAGE}</nvram></os></domain>`,
    `<domain><devices><disk><source pool='p' volume='a'/></disk></devices></domain>`,
  ]) {
    await assert.rejects(check({ args: [text] }, { ...FSTAB, ...pool }), REFUSED, text);
  }
});

test('a required mount is recognized from fstab, a systemd mount unit or a libvirt storage pool', async () => {
  const unit = { '/etc/systemd/system/x.mount': `[Mount]\nWhere=${root}/vms\n` };
  await assert.rejects(check(IMAGE, unit), REFUSED);
  const pool = {
    '/etc/libvirt/storage/p.xml': `<pool type='netfs'><path>${root}/vms</path></pool>`,
  };
  await assert.rejects(check(IMAGE, pool), { hint: /virsh pool-start p$/ });
  await assert.rejects(check(IMAGE, { '/etc/fstab': `x ${root}/link nfs` }), REFUSED);
  await assert.rejects(
    check(`${root}/my vms/a`, { '/etc/fstab': `x ${root}/my\\040vms nfs` }),
    REFUSED,
  );
});

test('a required mount is not satisfied by a mounted parent directory or by a failing automount', async () => {
  for (const mounted of [`x ${root} ext4`, `systemd-1 ${root}/vms autofs`]) {
    await assert.rejects(check(IMAGE, { ...FSTAB, '/proc/self/mounts': mounted }), REFUSED);
  }
});

test('the mount check passes if the mount point is mounted, or if the VM has no file under it', async () => {
  const up = { '/proc/self/mounts': `systemd-1 ${root}/vms autofs\nnas:/vms ${root}/vms nfs4` };
  await assert.doesNotReject(check(IMAGE, { ...FSTAB, ...up }));
  await assert.doesNotReject(check(IMAGE, { '/etc/fstab': `x ${root}/link nfs`, ...up }));
  await assert.doesNotReject(check([`${root}/vms2/a.qcow2`, `nfs://nas${IMAGE}`], FSTAB));
});

test('a mount that a VM has used is required from then on, even without an fstab entry, until its record is deleted', async () => {
  const table = `x / ext4\nx ${root} ext4\nx ${root}/vms zfs\nx ${root}/idle zfs\nx /dev devtmpfs`;
  await used.recordMountsOf([IMAGE, '/dev/null'], {
    readText: () => table,
    listDirectory: () => [],
  });
  assert.deepEqual(used.list(), [`${root}/vms`]);
  await assert.rejects(check(IMAGE, {}), { ...REFUSED, hint: /rm .*data\/mounts\/%2F/ });
  rmSync(used.markerFileOf(`${root}/vms`));
  await assert.doesNotReject(check(IMAGE, {}));
});
