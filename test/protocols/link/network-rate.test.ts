import assert from 'node:assert/strict';
import { test } from 'node:test';
import { NetworkRateEstimator, PROBE_BYTES } from '../../../src/protocols/link/network-rate.ts';

const MINUTE_US = 60e6;

/** A rate that has seen a complete probe with these rates in MB/s. */
const isSlow = (bytesPerSec: number): boolean => bytesPerSec < 400e6;

function probed(...rates: readonly number[]): NetworkRateEstimator {
  const network = new NetworkRateEstimator(isSlow);
  const progress = { deliveredBytes: PROBE_BYTES, rates: rates.map((rate) => rate * 1e6) };
  assert.ok(network.onProbeProgress(progress, 0, 0));
  return network;
}

/** Adds samples in MB/s. Those of a link that was not saturated are only lower bounds. */
function sample(
  network: NetworkRateEstimator,
  isSaturated: boolean,
  ...rates: readonly number[]
): void {
  for (const rate of rates) {
    network.onSample(
      { lowerBound: rate * 1e6, upperBound: isSaturated ? rate * 1e6 : null },
      MINUTE_US,
    );
  }
}

test("a probe is misled neither by slow start, nor by one stall, nor by a shaper's bursts", () => {
  assert.equal(probed(7, 14, 28, 56, 112, 900, 1100, 20, 1100, 1100).bytesPerSec, 900e6);
  // Recorded behind a token bucket of 1 Gbit/s with a burst of 1 MB, on a busy host.
  const earlier = [254, 2339, 3172, 3330, ...new Array<number>(12).fill(4654)];
  const later = [4654, 119, 119, 2510, 5012, 5012, 5012, 1868, 3833, 4654, 4654, 4654, 119, 119];
  assert.equal(probed(...earlier, ...later, 119, 102).bytesPerSec, 119e6);
});

test('a partial probe can show that the network is slow, but never that it is fast', () => {
  const after = (nowMs: number, ...megabytes: readonly number[]): string => {
    const network = new NetworkRateEstimator(isSlow);
    const progress = { deliveredBytes: 1e6, rates: megabytes.map((rate) => rate * 1e6) };
    if (!network.onProbeProgress(progress, 0, nowMs * 1000)) return 'goes on';
    return network.bytesPerSec === null ? 'unknown' : `${network.bytesPerSec / 1e6}`;
  };
  const burst = [245, 2770, 3172, 5124, 5124, 5124, 5124, 5124];
  assert.equal(after(55, ...burst, 30, 30, 30, 30), 'goes on');
  assert.equal(after(60, ...burst, 30, 30, 30, 30), '30');
  assert.equal(after(60, ...burst, 300, 300, 30), 'goes on');
  assert.deepEqual([after(60, ...burst), after(250, ...burst)], ['goes on', 'unknown']);
  assert.deepEqual([after(245, 263, 1, 1), after(250, 263, 1, 1)], ['goes on', '1']);
  assert.deepEqual([after(250), after(250, 2)], ['unknown', 'unknown']);
});

test('a probe over 10 ms does not take slow start for a slow network', () => {
  const endsAfter = (nowMs: number): boolean => {
    const rates = [1, 1.4, 2, 2.8, 4, 5.6, 8, 11].map((rate) => rate * 1e6);
    const progress = { deliveredBytes: 4e5, rates };
    return new NetworkRateEstimator(isSlow).onProbeProgress(progress, 0, nowMs * 1000, 10_000);
  };
  assert.deepEqual([60, 149, 150].map(endsAfter), [false, false, true]);
});

test('a rate is trusted for ten minutes after transfers last confirmed it', () => {
  const network = probed(118);
  assert.ok(network.isRateFresh(9 * MINUTE_US) && !network.isRateFresh(10 * MINUTE_US));
  sample(network, true, 110, 112);
  assert.deepEqual([network.bytesPerSec, network.isRateFresh(10 * MINUTE_US)], [118e6, true]);
});

test('only a steady, saturated link lowers the rate estimate, which also triggers a probe', () => {
  const network = probed(5000);
  sample(network, false, 100, 100, 100);
  sample(network, true, 60, 150, 90);
  assert.equal(network.bytesPerSec, 5000e6);
  sample(network, true, 95);
  assert.deepEqual([network.bytesPerSec, network.isRateFresh(MINUTE_US)], [95e6, false]);
});

test('the rate estimate rises when the link exceeds it twice, but not after a single burst', () => {
  const network = probed(30);
  sample(network, false, 20, 90, 25);
  assert.equal(network.bytesPerSec, 30e6);
  sample(network, false, 80, 70);
  assert.deepEqual([network.bytesPerSec, network.isRateFresh(MINUTE_US)], [70e6, false]);
});

test('a link with little to send is not estimated as slow', () => {
  const network = new NetworkRateEstimator(isSlow);
  sample(network, false, 5, 5, 5);
  assert.equal(network.bytesPerSec, null);
  sample(network, false, 900, 800);
  assert.equal(network.bytesPerSec, 800e6);
});

test('a busy host finds a slow network by scattered samples, unless a fast one comes between', () => {
  const rateAfter = (betweenMegabytes: number): number | null => {
    const network = new NetworkRateEstimator(isSlow);
    for (const rate of [60, 110, 80, 118, 70]) {
      sample(network, true, rate);
      sample(network, false, betweenMegabytes);
    }
    return network.bytesPerSec;
  };
  assert.deepEqual([40, 900].map(rateAfter), [118e6, null]);
});
