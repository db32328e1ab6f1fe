import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { QmpClient } from '../../../src/hypervisors/vmm/qmp.ts';
import {
  locateBackends,
  locateVideoMemory,
} from '../../../src/hypervisors/vmm/stream/ram-blocks.ts';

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

const monitorOf = (replies: Record<string, string>) =>
  ({ ask: async (_, args) => replies[String(args?.['command-line'])] }) as QmpClient;

test("virtio-mem is found under its name in the stream, even if QEMU lists the modules' own address space first", async () => {
  assert.deepEqual(await locateBackends(monitorOf(MONITOR), [{ id: 'more', size: 2 ** 24 }]), [
    { name: '0000:00:01.0/more', address: 0x7f1000000000n, sizeBytes: 2 ** 24 },
  ]);
});

test('video memory is found at the address that QEMU lists, or else where the guest has mapped it', async () => {
  const addresses = async (...rows: string[]) => {
    const qmp = monitorOf({
      'info ramblock': rows.join('\r\n'),
      'info mtree -f': ' AS "memory", root: system\n  a0000-affff (prio 2, ram): vga.vram @10000',
      'gpa2hva 0xa0000': 'Host virtual address for 0xa0000 (vga.vram) is 0x7f010000',
    });
    return (await locateVideoMemory(qmp)).map(({ address }) => address);
  };
  const [first = '', second = '', rom = ''] = ['1.0/vga.vram', '2.0/vga.vram', '1.0/vga.rom'].map(
    (name) => ` 0000:00:0${name}  4 KiB  0x4000000 0x1000000 0x1000000`,
  );
  assert.deepEqual(
    await addresses(`${first} 0x1000 rw`, `${second} 0x2000 rw`, `${rom} 0x3000 ro`),
    [0x1000n, 0x2000n],
  );
  assert.deepEqual(await addresses(first, rom), [0x7f000000n]);
  assert.deepEqual(await addresses(first, second), [], 'one card is not taken for the other');
});
