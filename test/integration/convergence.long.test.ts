import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { MigrationProgress } from '../../src/api.ts';
import type { DemoClient } from '../../src/lab/cluster.ts';
import { PAGE_BYTES } from '../../src/util/pages.ts';
import { clientOf, startCluster } from '../util/cluster.ts';

const MIB = 2 ** 20;
async function onCluster(work: (a: DemoClient) => Promise<void>): Promise<void> {
  // Unless the mode is pinned, a limit alone makes the link encode.
  const cluster = await startCluster({ settings: { link: { streams: 2, mode: 'datacenter' } } });
  try {
    const a = cluster.clients.get('a');
    assert.ok(a !== undefined);
    await work(a);
  } finally {
    await cluster.stop();
  }
}

const BUSY = { memoryBytes: 16 * MIB, dirtyBytesPerSec: 200 * MIB, zeroShare: 0 };

test('stronger compression lets a VM with small but constant page changes converge', () =>
  onCluster(async (a) => {
    await a.startGuest('memory', 'vm', BUSY);
    // Unencoded, a round takes a second whatever the machine's speed is.
    // An encoded round takes a tenth of that on an idle machine.
    const limits = { maxDowntimeMs: 200, maxDowntimeCeilingMs: 900, maxBandwidth: 16 * MIB };
    const receipt = await a.migrate('vm', { to: 'b', ...limits }, () => {});
    assert.equal(receipt.verified, true);
    assert.equal(receipt.steps[0], 'compress more');
  }));

test('a VM that makes small writes all over its RAM sends each page whole only once', async (t) => {
  const cluster = await startCluster();
  t.after(() => cluster.stop());
  const a = clientOf(cluster, 'a');
  const memoryBytes = 384 * MIB;
  await a.startGuest('memory', 'vm', { memoryBytes, dirtyBytesPerSec: 600 * MIB, zeroShare: 0 });
  // The limit makes the link encode, and gives the guest time to write to every page.
  const limits = { maxDowntimeMs: 60_000, maxBandwidth: 64 * MIB };
  const receipt = await a.migrate('vm', { to: 'b', ...limits }, () => {});
  const summary = JSON.stringify(receipt);
  assert.equal(receipt.verified, true);
  assert.ok(receipt.deltaPages * PAGE_BYTES > 256 * MIB, summary);
  assert.ok(
    (receipt.rawPages + receipt.compressedPages) * PAGE_BYTES < 1.01 * memoryBytes,
    summary,
  );
  // The guest writes to eight cells of a page.
  assert.ok(receipt.wireBytes < 1.01 * memoryBytes + receipt.deltaPages * 160, summary);
});

test('a migration that cannot converge fails with an error that lists the remedies tried, and the VM keeps running', () =>
  onCluster(async (a) => {
    await a.startGuest('memory', 'vm', BUSY);
    const seen: MigrationProgress[] = [];
    const limits = { maxDowntimeMs: 1, maxBandwidth: 16 * MIB };
    await assert.rejects(
      a.migrate('vm', { to: 'b', profile: 'v1', ...limits }, (progress) => seen.push(progress)),
      (error: Error & { readonly code?: string }) => {
        assert.equal(error.code, 'ERR_DWCP_NOT_CONVERGING', error.message);
        assert.match(
          error.message,
          /tried: compress more: not possible, profile v1 cannot add streams/,
        );
        assert.match(error.message, /throttle the vCPUs by \d+ %: not possible, a memory guest/);
        return true;
      },
    );
    assert.ok(seen.some(({ reason }) => reason.includes('the limit of 1 ms')));
    const [guest] = await a.guests();
    assert.equal(guest?.state, 'running');
    assert.equal(guest?.workload?.invariantHeld, true);
  }));

test('a migration that does not converge raises its downtime up to the ceiling, and the receipt records that', () =>
  onCluster(async (a) => {
    await a.startGuest('memory', 'vm', BUSY);
    const limits = { maxDowntimeMs: 1, maxDowntimeCeilingMs: 20_000, maxBandwidth: 16 * MIB };
    const receipt = await a.migrate('vm', { to: 'b', profile: 'v1', ...limits }, () => {});
    assert.equal(receipt.verified, true);
    assert.match(receipt.steps.at(-1) ?? '', /^\d+ ms of downtime instead of 1 ms$/);
    await assert.rejects(
      a.migrate('vm', { to: 'b', maxDowntimeMs: 500, maxDowntimeCeilingMs: 100 }, () => {}),
      { code: 'ERR_DWCP_USAGE' },
    );
  }));
