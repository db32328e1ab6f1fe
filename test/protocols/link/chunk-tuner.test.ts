import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ChunkTuner } from '../../../src/protocols/link/chunk-tuner.ts';
import {
  type ChunkSizeBounds,
  resolveLinkSettings,
} from '../../../src/protocols/link/mode-settings.ts';
import { fc } from '../../util/fast-check.ts';

const AUTO = { streams: 'auto', congestionControl: 'auto', chunkBytes: 'auto' } as const;
const INTERNET = resolveLinkSettings('internet', AUTO).chunk;
const KIB = 1024;
const SECOND_US = 1_000_000;

interface Way {
  readonly streams: number;
  readonly lossShare: number;
  readonly bytesPerSec: (chunkBytes: number) => number;
}

/** Returns the chunk sizes that the tuner chose, ending with the one it settled on. */
function settle(way: Way, bounds: ChunkSizeBounds = INTERNET): number[] {
  const seconds = 25;
  const tuner = new ChunkTuner(bounds);
  const sizes = [tuner.chunkBytes];
  for (let second = 0; second < seconds; second += 1) {
    const { streams, lossShare } = way;
    const bytesPerSec = way.bytesPerSec(tuner.chunkBytes);
    const size = tuner.step({ nowUs: second * SECOND_US, bytesPerSec, lossShare, streams });
    if (size !== null) sizes.push(size);
  }
  return sizes;
}

test('the chunk size is what a stream sends in 100 ms, and smaller under packet loss', () => {
  const wan = (lossShare: number): Way => ({ streams: 8, lossShare, bytesPerSec: () => 12.5e6 });
  const wide = { startBytes: 256 * KIB, minBytes: 16 * KIB, maxBytes: 1024 * KIB };
  assert.equal(settle(wan(0.001), wide).at(-1), 256 * KIB);
  assert.equal(settle(wan(0.02), wide).at(-1), 128 * KIB);
  assert.equal(settle(wan(0.05), wide).at(-1), 64 * KIB);
});

test('on a long-distance path chunks stay at 256 KiB or more even under heavy loss', () => {
  const way = { streams: 128, lossShare: 0.2, bytesPerSec: () => 1e6 };
  assert.ok(settle(way).every((size) => size >= 256 * KIB));
});

test('a chunk size that lowers goodput is reverted and not retried immediately', () => {
  const sizes = settle({
    streams: 8,
    lossShare: 0,
    bytesPerSec: (chunkBytes) => (chunkBytes > 256 * KIB ? 20e6 : 25e6),
  });
  assert.deepEqual(sizes, [256 * KIB, 512 * KIB, 256 * KIB]);
});

test('on any network path the chunk size stays within bounds and converges near the optimum', () => {
  const ways = fc.record({
    streams: fc.integer({ min: 1, max: 128 }),
    lossShare: fc.double({ min: 0, max: 0.1, noNaN: true }),
    wire: fc.integer({ min: 1e5, max: 1e9 }),
    /** What each chunk costs besides its bytes. */
    perChunkUs: fc.integer({ min: 0, max: 200 }),
  });
  fc.assert(
    fc.property(ways, ({ streams, lossShare, wire, perChunkUs }) => {
      const bytesPerSec = (chunkBytes: number): number =>
        chunkBytes / (chunkBytes / wire + (perChunkUs * 1e-6) / streams);
      const sizes = settle({ streams, lossShare, bytesPerSec });
      for (const size of sizes) {
        assert.ok(size >= INTERNET.minBytes && size <= INTERNET.maxBytes && size % 4096 === 0);
      }
      const best = bytesPerSec(INTERNET.maxBytes);
      const start = bytesPerSec(INTERNET.startBytes);
      const last = bytesPerSec(sizes.at(-1) ?? 0);
      assert.ok(last >= 0.94 * start, `${last} of ${start}`);
      assert.ok(sizes.length < 6, 'it settles');
      if (perChunkUs === 0) assert.ok(last >= 0.99 * best);
    }),
  );
});
