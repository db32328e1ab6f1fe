import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { shapeWithDefaults, type WanShape } from '../../src/lab/wan/profiles.ts';
import { type Wan, withWan } from '../../src/lab/wan/wan.ts';
import { throwDatagrams } from './datagrams.ts';

const needsRoot = process.getuid?.() === 0 ? false : 'network namespaces need root';
const UNLIMITED = { rateBitsPerSec: 0, roundTripMs: 2 };
const LIMIT = { timeout: 120_000 };

function onLink<T>(shape: WanShape, work: (wan: Wan) => Promise<T>, seed = 1): Promise<T> {
  return withWan({ profile: shape, seed }, work);
}

function isAscending(numbers: readonly number[]): boolean {
  return numbers.every((number, index) => index === 0 || number > (numbers[index - 1] ?? 0));
}

function missing(numbers: readonly number[], count: number): readonly number[] {
  const came = new Set(numbers);
  return Array.from({ length: count }, (_, number) => number).filter((each) => !came.has(each));
}

/** Counts the runs of consecutive numbers. */
function runs(numbers: readonly number[]): number {
  return numbers.filter((number, index) => numbers[index - 1] !== number - 1).length;
}

describe('an emulated network link', { skip: needsRoot }, () => {
  it('keeps packets in order despite jitter, unless reordering is turned on', LIMIT, async () => {
    await onLink(shapeWithDefaults({ ...UNLIMITED, jitterMs: 40 }), async (wan) => {
      const kept = await throwDatagrams(wan, 500);
      assert.equal(kept.length, 500);
      assert.ok(isAscending(kept));
      await wan.set({ reorder: true });
      const mixed = await throwDatagrams(wan, 500);
      assert.equal(mixed.length, 500);
      assert.ok(!isAscending(mixed), 'nothing overtook');
    });
  });

  it(
    'drops the same packets with the same seed, and different ones with another seed',
    LIMIT,
    async () => {
      const shape = shapeWithDefaults({ ...UNLIMITED, lossPercent: 5 });
      const lostBy = (seed: number) =>
        onLink(shape, async (wan) => missing(await throwDatagrams(wan, 2000), 2000), seed);
      const first = await lostBy(7);
      assert.ok(first.length > 50 && first.length < 150, `${first.length} of 2000 at 5 %`);
      assert.deepEqual(await lostBy(7), first);
      assert.notDeepEqual(await lostBy(8), first);
    },
  );

  it(
    'drops consecutive packets if burst loss is configured, and single ones otherwise',
    LIMIT,
    async () => {
      const shape = shapeWithDefaults({ ...UNLIMITED, lossPercent: 10, burstPackets: 10 });
      await onLink(shape, async (wan) => {
        const lost = missing(await throwDatagrams(wan, 6000), 6000);
        const { ab } = await wan.stats();
        assert.equal(ab.lostPackets, lost.length);
        assert.equal(ab.lostRuns, runs(lost));
        // Expect about 60 bursts. Five standard deviations are 4.5 percentage points of loss, and two
        // thirds of the burst length.
        assert.ok(lost.length > 300 && lost.length < 900, `${lost.length} lost`);
        const length = lost.length / runs(lost);
        assert.ok(length > 5 && length < 17, `${length} a burst`);
      });
      await onLink(shapeWithDefaults({ ...UNLIMITED, lossPercent: 10 }), async (wan) => {
        const lost = missing(await throwDatagrams(wan, 3000), 3000);
        const length = lost.length / runs(lost);
        assert.ok(length < 1.4, `${length} in a row by chance`);
      });
    },
  );

  it('does not continue a loss burst across a pause in the traffic', LIMIT, async () => {
    // A packet takes 0.1 ms, so a loss burst lasts about 1 ms. The sender pauses for 5 ms after
    // every 50 datagrams.
    const shape = shapeWithDefaults({
      ...UNLIMITED,
      rateBitsPerSec: 120e6,
      lossPercent: 40,
      burstPackets: 10,
    });
    await onLink({ ...shape, queueBytes: 2 ** 20 }, async (wan) => {
      const came = new Set(await throwDatagrams(wan, 3000));
      const before = Array.from({ length: 59 }, (_, index) => index * 50 + 49);
      const alike = before.filter((number) => came.has(number) === came.has(number + 1)).length;
      // By chance, 52% of the pairs are alike. If loss bursts outlasted a pause, nearly all would
      // be.
      assert.ok(alike > 12 && alike < 48, `${alike} of 59 pairs around a pause were alike`);
    });
  });

  it('drops only the configured share of the packets during a loss burst', LIMIT, async () => {
    const shape = shapeWithDefaults({
      ...UNLIMITED,
      lossPercent: 10,
      burstPackets: 40,
      badLossPercent: 50,
    });
    await onLink(shape, async (wan) => {
      const lost = missing(await throwDatagrams(wan, 6000), 6000);
      assert.ok(lost.length > 200 && lost.length < 1100, `${lost.length} lost`);
      const length = lost.length / runs(lost);
      assert.ok(length > 1.4 && length < 3, `${length} in a row, at even chances`);
    });
  });

  it('drops packets from the tail of a full queue, and no others', LIMIT, async () => {
    const shape = shapeWithDefaults({ rateBitsPerSec: 10, roundTripMs: 2, queueBytes: 20_000 });
    await onLink(shape, async (wan) => {
      // The initial rate is so low that no packet leaves until all have reached the queue.
      const came = await throwDatagrams(wan, 50, 500, () => wan.set({ rateBitsPerSec: 1e6 }));
      const { ab } = await wan.stats();
      assert.equal(ab.queueDrops, 50 - came.length);
      assert.deepEqual(came, [...Array(40).keys()], 'the first come first');
      assert.ok(ab.queueBytesMax <= 20_000 && ab.queueBytesMax > 19_500);
    });
  });

  it('drops all packets while it is cut, in the cut direction only', LIMIT, async () => {
    await onLink(shapeWithDefaults(UNLIMITED), async (wan) => {
      await wan.set({ cut: true }, 'ab');
      assert.deepEqual(await throwDatagrams(wan, 20), []);
      assert.equal((await wan.stats()).ab.cutDrops, 20);
      await wan.set({ cut: true }, 'ba');
      await wan.set({ cut: false }, 'ab');
      assert.equal((await throwDatagrams(wan, 20)).length, 20);
    });
  });

  it('keeps its settings when an invalid change is refused', LIMIT, async () => {
    await onLink(shapeWithDefaults(UNLIMITED), async (wan) => {
      await assert.rejects(wan.set({ lossPercent: 100, roundTripMs: -1 }), /roundTripMs=-1/);
      await assert.rejects(wan.set({ lossPercent: 60, burstPackets: 1.1 }), /burstPackets/);
      assert.equal((await throwDatagrams(wan, 20)).length, 20);
    });
  });
});
