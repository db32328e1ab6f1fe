import assert from 'node:assert/strict';
import { test } from 'node:test';
import { GoodputMeter } from '../../src/actors/migration/progress.ts';

const SAMPLE_US = 200_000;

test('the rate of a stalled migration reaches 0 within 12 s, and recovers at once', () => {
  const meter = new GoodputMeter();
  meter.sample(0, 0);
  assert.equal(meter.sample(2e8, SAMPLE_US), 1e9);
  const rates = Array.from({ length: 60 }, (_, at) => meter.sample(2e8, (at + 2) * SAMPLE_US));
  assert.notEqual(rates[0], 0);
  assert.equal(rates.at(-1), 0);
  assert.equal(meter.sample(4e8, 62 * SAMPLE_US), 1e9);
});
