/** A large VM with private RAM in two NUMA nodes, on an encrypted link. */
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import {
  countsOn,
  directory,
  type Hosts,
  LOUD,
  PAGES,
  start,
  startEndlessMigration,
  withHosts,
} from './hosts.ts';

// The guest runs in node 0. As QEMU's second RAM block, it is one in which QEMU misses writes.
const NODES = [1, 0].flatMap((node) => [
  ...['-object', `memory-backend-ram,id=node${node},size=512M`],
  ...['-numa', `node,nodeid=${node},memdev=node${node}`],
]);
// Compressible pages, which QEMU sends after the random ones.
const TEXT = join(directory, 'text.bin');
writeFileSync(TEXT, Buffer.alloc(2 ** 23, 'some text'));
const LATER = ['-device', `loader,file=${TEXT},addr=0x30000000,force-raw=on`];
const BACKEND = LOUD.findIndex((arg) => arg.startsWith('memory-backend-memfd'));
const LARGE = [...LOUD.slice(0, BACKEND - 1), ...LOUD.slice(BACKEND + 1), ...NODES, ...LATER].map(
  (arg) => arg.replace(/^64M$/, '1G').replace(/,?memory-backend=mem0/, ''),
);

async function thereAndBack(hosts: Hosts): Promise<void> {
  const { a, b, watch } = hosts;
  await start(hosts, LARGE, 'stream');
  for (const [from, to] of [
    [a, 'b'],
    [b, 'a'],
  ] as const) {
    const receipt = await from.migrate('vm', { to, maxDowntimeMs: 1_000 }, () => {});
    assert.deepEqual([receipt.verified, receipt.comparedPages], [true, 16 * PAGES]);
    // On the way back, this shows that the random data had reached QEMU's memory.
    assert.ok(receipt.rawBytes > 16 * 2 ** 20);
    await countsOn(watch, 10);
  }

  const { migration } = await startEndlessMigration(a);
  await a.setLinkMode('b', 'internet');
  await a.setMaxBandwidth('b', 0);
  const receipt = await migration;
  assert.doesNotMatch(receipt.memoryReason ?? '', /started over/);
  assert.equal(receipt.verified, true);
  assert.ok(receipt.compressedPages + receipt.deltaPages + receipt.duplicatePages > 0);
  await countsOn(watch, 10);
}

test('a VM with private RAM in NUMA nodes migrates verified, also if compression is turned on mid-migration', () =>
  withHosts(thereAndBack));
