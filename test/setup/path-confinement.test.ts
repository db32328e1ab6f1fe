import assert from 'node:assert/strict';
import { test } from 'node:test';
import { inheritedPathsOf } from '../../src/actors/assembly/path-confinement.ts';
import type { VmSpec } from '../../src/ports/vms.ts';
import { image, LoggedVm, VM } from '../protocols/ownership/logged-vm.ts';

test('a VM that is off at the upgrade keeps the backing files that the log knows, and awaits the others', async () => {
  const [disk, base] = ['/srv/db.qcow2', '/srv/templates/debian.qcow2'];
  const spec: VmSpec = { kind: 'qemu', args: ['-hda', disk], sharedDisks: [disk], localDisks: [] };
  const { machine } = new LoggedVm().start('a', image(disk, { backingFiles: [base] })).stop();
  assert.deepEqual(await inheritedPathsOf(VM, spec, machine), {
    vm: VM,
    paths: [disk, base],
    isComplete: false,
  });
});
