/** A VM whose memory also lies on its disk migrates with default options. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { startSeparateCluster } from '../../util/separate-hosts.ts';
import { CACHED_DISK, countsOn, qemu, startByHand, WITH_CACHED_DISK, withHosts } from './hosts.ts';

const MIB = 2 ** 20;
const sharedDisks = [CACHED_DISK];
const args = [
  ...['-chardev', 'file,id=serial,path=@RUN@/serial,append=on'],
  ...WITH_CACHED_DISK.map((arg) => arg.replace('file:@RUN@/serial', 'chardev:serial')),
];

test('the destination reads pages that match a shared disk from that disk instead of the link, on both data paths', () =>
  withHosts(async ({ cluster, a, b, watch }) => {
    const { qmpPath } = await startByHand(cluster, args);
    await a.startGuest('qemu', 'vm', { qmpPath, sharedDisks });
    await watch.ready();
    let allReferencedBytes = 0;
    for (const [from, to, dataPath] of [
      [a, 'b', 'stream'],
      [b, 'a', 'direct'],
    ] as const) {
      const options = { to, maxBandwidth: MIB / 2, maxDowntimeMs: 5_000 };
      const receipt = await from.migrate('vm', options, () => {});
      const { memory, verified, indexedBytes, referencedBytes, duplicatePages, wireBytes } =
        receipt;
      assert.deepEqual([memory, verified, indexedBytes], [dataPath, true, 16 * MIB]);
      assert.ok(duplicatePages * 4096 > 8 * MIB, JSON.stringify(receipt));
      assert.ok(wireBytes < 24 * MIB - referencedBytes, JSON.stringify(receipt));
      allReferencedBytes += referencedBytes;
      await countsOn(watch, 10);
    }
    // One stall of this machine's disk rightly sends a whole migration's pages over the link.
    assert.ok(allReferencedBytes > 8 * MIB, `${allReferencedBytes} bytes came from the disk`);
  }, 'internet'));

test('the destination reads pages that match a copied disk from its copy, on both data paths', () =>
  withHosts(async ({ cluster, a, b, watch }) => {
    const { qmpPath } = await startByHand(cluster, args);
    await a.startGuest('qemu', 'vm', { qmpPath });
    await watch.ready();
    for (const [from, to, dataPath] of [
      [a, 'b', 'stream'],
      [b, 'a', 'direct'],
    ] as const) {
      const options = { to, disks: 'copy', maxBandwidth: 2 * MIB, maxDowntimeMs: 5_000 } as const;
      const receipt = await from.migrate('vm', options, () => {});
      assert.deepEqual([receipt.memory, receipt.verified], [dataPath, true]);
      assert.ok(receipt.referencedBytes > 8 * MIB, JSON.stringify(receipt));
      await countsOn(watch, 10);
    }
  }, 'internet'));

test('with migrations.diskReferences off, no disk is indexed and all pages cross the link', async (t) => {
  const link = { mode: 'internet', chunkBytes: 2 ** 16 } as const;
  const settings = { qemu, link, migrations: { diskReferences: false } };
  const cluster = await startSeparateCluster({ settings });
  t.after(() => cluster.stop());
  const a = cluster.clients.get('a') ?? assert.fail();
  await a.startGuest('qemu', 'vm', { args: WITH_CACHED_DISK, sharedDisks });
  const options = { to: 'b', maxBandwidth: 8 * MIB, maxDowntimeMs: 5_000 };
  const { verified, indexedBytes, wireBytes } = await a.migrate('vm', options, () => {});
  assert.deepEqual([verified, indexedBytes], [true, 0]);
  assert.ok(wireBytes > 16 * MIB);
});
