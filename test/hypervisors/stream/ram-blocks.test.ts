import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { QmpClient } from '../../../src/hypervisors/vmm/qmp.ts';
import { locateBackends } from '../../../src/hypervisors/vmm/stream/ram-blocks.ts';

const MONITOR: Record<string, string> = {
  'info mtree -f': `FlatView #0
 AS "device-memory", root: device-memory
  0000000000000000-0000000000ffffff (prio 0, ram): more

FlatView #1
 AS "memory", root: system
  0000000000000000-0000000003ffffff (prio 0, ram): base
  0000000100000000-0000000100ffffff (prio 0, ram): more
`,
  'info ramblock': '  0000:00:01.0/more    4 KiB  0x0000000004000000 0x0000000001000000',
  'gpa2hva 0x0000000000000000': 'Host virtual address for 0x0 (base) is 0x7f0000000000',
  'gpa2hva 0x0000000100000000': 'Host virtual address for 0x100000000 (more) is 0x7f1000000000',
};

test("virtio-mem is found under its name in the stream, even if QEMU lists the modules' own address space first", async () => {
  const qmp = { ask: async (_, args) => MONITOR[String(args?.['command-line'])] } as QmpClient;
  assert.deepEqual(await locateBackends(qmp, [{ id: 'more', size: 2 ** 24 }]), [
    { name: '0000:00:01.0/more', address: 0x7f1000000000n, sizeBytes: 2 ** 24 },
  ]);
});
