import assert from 'node:assert/strict';
import { test } from 'node:test';
import { createHostFiguresReader } from '../../src/system/host-figures.ts';
import { ManualClock } from '../conformance/manual-clock.ts';

test("a host's report does not wait for a slow new measurement of its free memory", () => {
  const clock = new ManualClock();
  let measurements = 0;
  const read = createHostFiguresReader(function* () {
    measurements += 1;
    clock.advance(20_000);
    yield;
    return measurements;
  }, clock);
  assert.equal(read().roomBytes, 1);
  clock.advance(10_000_000);
  assert.deepEqual([read().roomBytes, read().roomBytes, measurements], [1, 1, 2]);
  clock.advance(1);
  assert.deepEqual([read().roomBytes, measurements], [2, 2]);
});
