import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  checkLocalDisksCurrent,
  validateVmSpec,
  vmFactsOfSpec,
} from '../../src/actors/definitions/definition.ts';
import type { VmSpec } from '../../src/ports/vms.ts';

function qemu(line: string, sharedDisks: readonly string[] = []): VmSpec {
  return { kind: 'qemu', args: line.split(' '), sharedDisks, localDisks: [] };
}

test('a VM definition with an undeclared writable disk is refused, in every QEMU option syntax', () => {
  for (const line of [
    '/d',
    '-hda /d',
    '-drive file=/d,if=virtio',
    '-drive driver=raw,file.filename=/d',
    '-blockdev file,node-name=n,filename=/d',
    '-blockdev {"driver":"raw","file":{"driver":"file","filename":"/d"}}',
  ]) {
    assert.throws(() => validateVmSpec(qemu(line)), { code: 'ERR_DWCP_LOCAL_DISK' }, line);
    validateVmSpec(qemu(line, ['/d']));
  }
  validateVmSpec(
    qemu('-cdrom /c -drive file=/d,readonly=on -blockdev {"filename":"/e","read-only":true}'),
  );
});

test('a VM definition with -daemonize, a tap script or a relative disk path is refused', () => {
  for (const line of ['-daemonize', '-netdev tap,script=/up', '-hda disk.raw']) {
    assert.throws(() => validateVmSpec(qemu(line, ['disk.raw'])), { code: 'ERR_DWCP_USAGE' }, line);
  }
});

test("a VM's memory size, CPU count and machine type are read from its QEMU arguments", () => {
  const { memoryBytes, cpus, machine } = vmFactsOfSpec(
    'v',
    qemu('-M q35 -machine usb=on -m 2G -smp 4'),
  );
  assert.deepEqual([memoryBytes, cpus, machine], [2 ** 31, 4, { machine: 'q35' }]);
});

test("a VM's local disks can be opened only on their host, and not if the VM has had a later owner", () => {
  const definition = { spec: qemu('-hda /d'), images: { host: 'a', epoch: 3 } };
  checkLocalDisksCurrent('v', definition, 'a', 3);
  assert.throws(() => checkLocalDisksCurrent('v', definition, 'b', 3), /are on "a"/);
  assert.throws(() => checkLocalDisksCurrent('v', definition, 'a', 4), /out of date/);
});
