import assert from 'node:assert/strict';
import { test } from 'node:test';
import { AgentOwnedRam } from '../../src/hypervisors/qemu/direct/own-ram.ts';

const SHARED = 'memory-backend-memfd,id=ram0,size=64M,share=on';
const MACHINE = ['-machine', 'q35,memory-backend=ram0', '-m', '64M'];

/** Returns the RAM backend option passed to QEMU, or null if the arguments are left unchanged. */
function backendOf(...args: readonly string[]): string | null {
  const ram = new AgentOwnedRam(args);
  try {
    assert.equal(ram.descriptors.length, ram.outlivesQemu ? 1 : 0);
    if (!ram.outlivesQemu) assert.deepEqual(ram.args, args);
    return ram.outlivesQemu ? (ram.args[ram.args.indexOf('-object') + 1] ?? '') : null;
  } finally {
    ram.close();
  }
}

test('a shared memfd backend is replaced by a file that QEMU inherits, and keeps its other properties', () => {
  const value = backendOf(...MACHINE, '-object', `${SHARED},merge=off`) ?? '';
  const settings = new Map(value.split(',').map((each) => each.split('=') as [string, string]));
  assert.deepEqual(Object.fromEntries(settings), {
    id: 'ram0',
    size: '64M',
    share: 'on',
    merge: 'off',
    'qom-type': 'memory-backend-file',
    'mem-path': '/proc/self/fd/3',
    align: '2097152',
  });
});

test("a VM with only -m gets a RAM backend under QEMU's default id, pc.ram", () => {
  for (const size of ['64', '64M', 'size=64M,slots=2,maxmem=1G']) {
    assert.match(backendOf('-machine', 'q35', '-m', size) ?? '', /id=pc\.ram,size=67108864/);
  }
});

test('the RAM options are left unchanged for an explicit backend or path, an unknown machine or a missing size', () => {
  const chosen = [
    [...MACHINE, '-object', 'memory-backend-ram,id=ram0,size=64M'],
    [...MACHINE, '-object', 'memory-backend-file,id=ram0,size=64M,share=on,mem-path=/dev/shm/x'],
    ['-machine', 'q35', '-m', '64M', '-object', 'memory-backend-memfd,id=nv,size=64M,share=on'],
    ['-machine', 'q35', '-m', '64M', '-mem-path', '/dev/hugepages'],
    ['-machine', 'virt', '-m', '64M'],
    ['-machine', 'q35'],
  ];
  for (const args of chosen) assert.equal(backendOf(...args), null, args.join(' '));
});

test("a destination QEMU gets its own RAM file in place of the source's named file, except for device memory", () => {
  const file = 'memory-backend-file,id=ram0,size=64M,share=on,mem-path=/dev/shm/x';
  const isKept = (...args: readonly string[]): boolean => {
    const ram = new AgentOwnedRam(args, { isDestination: true });
    ram.close();
    return ram.outlivesQemu;
  };
  assert.equal(isKept(...MACHINE, '-object', file), true);
  assert.equal(isKept('-machine', 'q35,memory-backend=other', '-m', '64M', '-object', file), false);
});

test('each NUMA node gets its own RAM file, but only if the memory of all nodes is shared', () => {
  const node = (id: string, more: string): string[] => [
    ...['-object', `memory-backend-memfd,id=${id},size=32M,${more}`],
    ...['-numa', `node,memdev=${id}`],
  ];
  const ram = new AgentOwnedRam([
    '-m',
    '64M',
    ...node('n0', 'share=on'),
    ...node('n1', 'share=on'),
  ]);
  assert.equal(ram.descriptors.length, 2);
  assert.match(ram.args.join(' '), /fd\/3.*fd\/4/);
  ram.close();
  assert.equal(backendOf('-m', '64M', ...node('n0', 'share=on'), ...node('n1', 'share=off')), null);
});

test('a KVM VM gets a shared RAM file unless directUnderKvm is off', () => {
  for (const kvm of [['-enable-kvm'], ['-accel', 'kvm'], ['-machine', 'q35,accel=kvm']]) {
    assert.notEqual(backendOf('-m', '64M', ...kvm), null, kvm.join(' '));
    for (const directUnderKvm of [false, true]) {
      const ram = new AgentOwnedRam(['-m', '64M', ...kvm], { directUnderKvm });
      ram.close();
      assert.equal(ram.outlivesQemu, directUnderKvm, kvm.join(' '));
    }
  }
});

test('a memfd backend without share= counts as shared, and the file that replaces it has share=on', () => {
  const json = { 'qom-type': 'memory-backend-memfd', id: 'ram0', size: 2 ** 26 };
  const replaced = (backend: string) => backendOf(...MACHINE, '-object', backend) ?? '';
  assert.match(replaced('memory-backend-memfd,id=ram0,size=64M'), /backend-file.*share=on/);
  assert.match(replaced(JSON.stringify(json)), /backend-file.*"share":true/);
});

test('shared memory is recognized from share=yes and from JSON\'s "share":true', () => {
  const json = { 'qom-type': 'memory-backend-memfd', id: 'ram', size: 2 ** 20, share: true };
  for (const backend of [JSON.stringify(json), 'memory-backend-memfd,id=ram,size=1M,share=yes']) {
    const ram = new AgentOwnedRam(['-machine', 'q35,memory-backend=ram', '-object', backend]);
    ram.close();
    assert.ok(ram.outlivesQemu, backend);
  }
});
