import assert from 'node:assert/strict';
import { test } from 'node:test';
import { AgentOwnedRam } from '../../src/hypervisors/qemu/direct/own-ram.ts';
import { withSharedRam } from '../../src/hypervisors/qemu/launch/shared-ram.ts';

const rewritten = (line: string): string => withSharedRam(line.split(' '), null).join(' ');

for (const [what, line, files] of [
  ['plain memory', '-M q35 -m 8M -mem-prealloc -mem-path /tmp', 1],
  [
    'a private file',
    '-M pc,memory-backend=m -object memory-backend-file,id=m,size=8M,mem-path=/tmp,align=2M',
    1,
  ],
  [
    'a backend in JSON',
    '-M pc,memory-backend=m -object {"qom-type":"memory-backend-ram","id":"m","size":8388608}',
    1,
  ],
  [
    'two NUMA nodes',
    '-object memory-backend-ram,id=a,size=4M -object memory-backend-memfd,id=b,size=4M,share=off -numa node,memdev=a -numa node,memdev=b',
    2,
  ],
  [
    'a memory module',
    '-m 8M,slots=1,maxmem=1G -object memory-backend-ram,id=d,size=4M -device pc-dimm,memdev=d',
    2,
  ],
] as const) {
  test(`a VM with ${what} gets RAM files at its destination`, (t) => {
    const ram = new AgentOwnedRam(rewritten(line).split(' '), { isDestination: true });
    t.after(() => ram.close());
    assert.equal(ram.descriptors.length, files);
    assert.doesNotMatch(ram.args.join(' '), /\/tmp|share=off/);
  });
}

test('converting a VM to shared RAM keeps its huge pages and its host NUMA binding', () => {
  const settings = 'id=m,size=1G,host-nodes=1,policy=bind';
  assert.equal(
    rewritten(
      `-M pc,memory-backend=m -object memory-backend-memfd,${settings},hugetlb=on,share=off`,
    ),
    `-M pc,memory-backend=m -object ${settings},qom-type=memory-backend-memfd,share=on,hugetlb=on,hugetlbsize=2097152`,
  );
});

test('converting a VM to shared RAM is refused if the VM still could not use the direct path', () => {
  const device = '-m 8M -object memory-backend-ram,id=v,size=4M -device virtio-mem-pci,memdev=v';
  const code = 'ERR_DWCP_UNSUPPORTED';
  assert.throws(() => rewritten(device), { code, message: /"v" is not plain guest RAM/ });
  assert.throws(() => rewritten('-M microvm -m 8M'), { code, message: /machine type microvm/ });
});
