/**
 * Retunes a link during a transfer. No page may be lost, duplicated or misplaced, and the link must
 * report its progress.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { assertEqualMemory, MIB, type Pair, pairUp, transferPages } from './bulk-pair.ts';

const TUNINGS = [
  {
    congestionControl: 'cubic',
    chunkBytes: 16 * 1024,
    unreadTimeoutMs: 30_000,
  },
  { congestionControl: 'reno', chunkBytes: MIB, unreadTimeoutMs: 15_000 },
  {
    congestionControl: 'cubic',
    chunkBytes: 64 * 1024,
    unreadTimeoutMs: 20_000,
  },
] as const;

async function withPair(streams: number, work: (pair: Pair) => Promise<void>): Promise<void> {
  const pair = await pairUp({ streams });
  try {
    await work(pair);
  } finally {
    pair.close();
  }
}

test('every page arrives exactly once when the chunk size changes during a transfer', async () => {
  await withPair(8, async (pair) => {
    let count = 0;
    // The bandwidth limit keeps the transfer running until enough changes have been made.
    pair.source.setMaxBandwidth(MIB);
    const timer = setInterval(() => {
      const tuning = TUNINGS[count % TUNINGS.length] ?? TUNINGS[0];
      assert.equal(pair.source.tune(tuning), null);
      assert.equal(pair.target.tune(tuning), null);
      count += 1;
      if (count === 11) pair.source.setMaxBandwidth(200 * MIB);
    }, 5);
    try {
      const transferResult = await transferPages(pair, 64 * MIB);
      assert.ok(count > 10, `${count} changes`);
      assertEqualMemory(transferResult);
      const { chunksSent, chunksReinjected } = pair.source.counters();
      const { chunksWritten, chunksDuplicate } = pair.target.counters();
      assert.deepEqual([chunksReinjected, chunksDuplicate], [0, 0]);
      assert.equal(chunksWritten, chunksSent);
    } finally {
      clearInterval(timer);
    }
  });
});

test('a tuning change counts as effective on a stream once a later chunk is acknowledged on that stream', async () => {
  await withPair(4, async (pair) => {
    await transferPages(pair, 8 * MIB);
    assert.equal(pair.source.tune({ ...TUNINGS[0], chunkBytes: 64 * 1024 }), null);
    const before = pair.source.tuning();
    assert.deepEqual([before.streams, before.effectiveStreams], [4, 0]);
    assert.equal(before.chunkBytes, 64 * 1024);
    await transferPages(pair, 64 * MIB, () => {}, 43);
    const after = pair.source.tuning();
    assert.ok(after.effectiveStreams >= 1 && after.effectiveUs > 0, JSON.stringify(after));
    for (const { congestionControl } of pair.source.lanes().lanes) {
      assert.equal(congestionControl, 'cubic');
    }
  });
});

test('the first chunk on each stream after a tuning change is small', async () => {
  await withPair(4, async (pair) => {
    assert.equal(pair.source.tune({ ...TUNINGS[0], chunkBytes: MIB }), null);
    const before = pair.source.counters().chunksSent;
    // A quarter of the pages are zero, which leaves 120 KiB for chunks of 32 KiB.
    const sizeBytes = 160 * 1024;
    await transferPages(pair, sizeBytes);
    assert.equal(pair.source.counters().chunksSent - before, 4);
    await transferPages(pair, sizeBytes, () => {}, 43);
    assert.equal(pair.source.counters().chunksSent - before, 5);
  });
});

test('a congestion control algorithm that the kernel lacks is reported by errno, and other settings still apply', async () => {
  await withPair(2, async (pair) => {
    const unknown = 'nonesuch' as 'reno';
    const answer = pair.source.tune({ ...TUNINGS[0], congestionControl: unknown });
    assert.equal(answer, 'ENOENT');
    assert.equal(pair.source.tuning().chunkBytes, TUNINGS[0].chunkBytes);
    assert.ok(pair.source.lanes().lanes.every((lane) => lane.congestionControl === 'reno'));
  });
});

test("a link reports the kernel's round-trip time and busy time for its network path", async () => {
  await withPair(2, async (pair) => {
    await transferPages(pair, 64 * MIB);
    const facts = pair.source.pathFacts();
    assert.equal(facts.streams, 2);
    assert.ok(facts.rttUs > 0 && facts.busyUs > 0, JSON.stringify(facts));
    assert.ok(facts.segmentsSent > 0 && facts.ackedBytes > 48 * MIB, JSON.stringify(facts));
  });
});
