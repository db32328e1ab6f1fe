import assert from 'node:assert/strict';
import { test } from 'node:test';
import { mayWriteExternalStorage } from '../../src/hypervisors/qemu/launch/external-storage.ts';

test("storage outside QEMU's block layer counts as writable, and other devices do not", () => {
  for (const [option, value, expected] of [
    ['-device', 'vhost-user-blk-pci,chardev=c', true],
    ['--device', 'id=d,driver=vhost-scsi-pci', true],
    ['-device', '{"driver":"vhost-user-fs-pci","tag":"root"}', true],
    ['-virtfs', 'local,path=/srv,mount_tag=srv', true],
    ['-device', 'nvdimm,memdev=m', true],
    ['-device', 'vhost-vsock-pci,guest-cid=3', false],
    ['-name', 'vhost-user-blk', false],
  ] as const) {
    assert.equal(mayWriteExternalStorage([option, value]), expected, value);
  }
});
