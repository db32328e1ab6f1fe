import assert from 'node:assert/strict';
import { test } from 'node:test';
import { RoundRateTracker } from '../../src/protocols/migration/round-rate.ts';

const KIB = 2 ** 10;

/** The prediction after a first round that compressed fourfold on a link of 500 KiB/s. */
function predictedMs(remainingKib: number, ...rounds: (readonly [number, number, number])[]) {
  const rates = new RoundRateTracker();
  for (const [sentKib, wireKib, ms] of [[40_000, 10_000, 20_000] as const, ...rounds])
    rates.add({ sentBytes: sentKib * KIB, wireBytes: wireKib * KIB, elapsedUs: ms * 1000 });
  const { sentBytes, elapsedUs } = rates.rateFor(remainingKib * KIB);
  return Math.round((remainingKib * KIB * elapsedUs) / sentBytes / 1000);
}

test('a small round whose pages filled the wire predicts the downtime', () => {
  assert.equal(predictedMs(400), 200);
  assert.equal(predictedMs(400, [400, 400, 800]), 800);
});

test('a round that only waited for the latency does not, however many follow', () => {
  assert.equal(predictedMs(400, [8, 8, 150], [4, 4, 150], [0, 0, 150]), 200);
});

test('a link that has slowed shows in a long round, and the next round undoes a hiccup', () => {
  assert.equal(predictedMs(400, [400, 100, 2000]), 2000);
  assert.equal(predictedMs(400, [4, 1, 2000], [400, 100, 200]), 200);
});

test('pages that have become cheap predict a like rest, but not a much larger one', () => {
  assert.equal(predictedMs(400, [400, 2, 20]), 20);
  assert.equal(predictedMs(4000, [400, 2, 20]), 2000);
});
