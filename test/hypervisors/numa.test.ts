import assert from 'node:assert/strict';
import { test } from 'node:test';
import { numaNodesOf } from '../../src/hypervisors/process/numa.ts';

type Thread = readonly [name: string, cpus: string, nodes: string];

/** The host has three nodes of four cores each. The first thread is the main one. */
function nodesOf(threads: readonly Thread[], online = '0-2'): readonly number[] {
  const files = new Map([['/sys/devices/system/node/online', online]]);
  for (const node of [0, 1, 2])
    files.set(`/sys/devices/system/node/node${node}/cpulist`, `${4 * node}-${4 * node + 3}`);
  for (const [at, [name, cpus, nodes]] of threads.entries()) {
    const status = `Name:\t${name}\nCpus_allowed_list:\t${cpus}\nMems_allowed_list:\t${nodes}`;
    files.set(`/proc/7/task/${7 + at}/status`, status);
  }
  return numaNodesOf(7, {
    readText: (path) => files.get(path) ?? null,
    listDirectory: () => threads.map((_, at) => `${7 + at}`),
  });
}

test("a VM's pages belong on the nodes where its vCPUs may run and allocate", () => {
  const main: Thread = ['qemu-system-x86', '0', '0-2'];
  const pinned: Thread[] = [
    ['CPU 0/KVM', '5', '0-2'],
    ['CPU 1/KVM', '6,9-10', '0-2'],
  ];
  assert.deepEqual(nodesOf([main, ...pinned]), [1, 2]);
  assert.deepEqual(nodesOf([main, ['CPU 0/KVM', '0-11', '2']]), [2]);
  assert.deepEqual(nodesOf([main, ['CPU 0/KVM', '0-3', '1']]), [1], 'the cpuset binds');
  assert.deepEqual(nodesOf([['qemu-system-x86', '4-7', '0-2']]), [1], 'threads without names');
});

test('no node is preferred for a VM that may use all, is gone, or has a host with one', () => {
  assert.deepEqual(nodesOf([['CPU 0/KVM', '0-11', '0-2']]), []);
  assert.deepEqual(nodesOf([]), []);
  assert.deepEqual(nodesOf([['CPU 0/KVM', '0', '0']], '0'), []);
});
