/** What a healthy VM does must not look like damage. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { withoutLateStealTime } from '../../src/hypervisors/vmm/direct/steal-time.ts';
import type { QmpClient } from '../../src/hypervisors/vmm/qmp.ts';
import { withHintedRam } from '../../src/hypervisors/vmm/stream/free-page-hints.ts';
import { createPageSet } from '../../src/native.ts';
import type { DirtyTracker } from '../../src/ports/memory.ts';

function qemuWithBalloon(givesHints: boolean): QmpClient {
  const replies: Record<string, unknown> = {
    '/machine/peripheral-anon': [{ name: 'device[0]', type: 'child<virtio-balloon-pci>' }],
    '/machine/peripheral-anon/device[0]': givesHints,
    'query-memdev': [{ id: 'pc.ram', size: 4096 }],
    'info mtree -f': ' AS "memory", root: system\n  0-fff (prio 0, ram): pc.ram',
    'gpa2hva 0x0': 'Host virtual address for 0x0 (pc.ram) is 0x7000',
  };
  return {
    ask: async (command, args) =>
      replies[String(args?.['path'] ?? args?.['command-line'] ?? command)] ?? [],
  } as QmpClient;
}

test('the RAM is rescanned only if the balloon gives free-page hints', async () => {
  const { pid } = process;
  assert.equal(await withHintedRam(undefined, qemuWithBalloon(false), pid), undefined);
  assert.deepEqual(await withHintedRam(undefined, qemuWithBalloon(true), pid), {
    pid,
    blocks: [{ name: 'pc.ram', address: 0x7000n, sizeBytes: 4096 }],
    missesGuestWrites: false,
  });
});

test('the last scan of a KVM guest protects its pages only before Linux 6.11', () => {
  const scans: string[] = [];
  const tracker: DirtyTracker = {
    backend: 'pagemap-scan',
    scan: (_into, vm) => void scans.push(vm),
    close: () => {},
  };
  for (const release of ['6.8.0-45-generic', '6.10.3', '6.11.0', '7.0.1'])
    withoutLateStealTime(tracker, release).scan(createPageSet(1), 'paused', () => {});
  assert.deepEqual(scans, ['running', 'running', 'paused', 'paused']);
});
