import assert from 'node:assert/strict';
import { test } from 'node:test';
import { rateLimit } from '../../src/actors/migration/progress.ts';

const MIB = 2 ** 20;

test('the rate that predicts the downtime leaves out the pages that came from storage', () => {
  const round = { sentPages: 25_600, remainingBytes: 0, elapsedUs: 2e6, stopped: false };
  assert.equal(rateLimit(0, round, 0), 0);
  assert.equal(rateLimit(0, round, 80 * MIB), 10 * MIB);
  assert.equal(rateLimit(MIB, round, 80 * MIB), MIB);
  assert.ok(rateLimit(0, round, 100 * MIB) > 0, '0 would mean any rate');
});
