import assert from 'node:assert/strict';
import { test } from 'node:test';
import { clockIncludingSuspend } from '../../src/system/sleep-time.ts';

test('the clock includes time that the host was suspended, and ignores changes to the wall clock', () => {
  const kernel = { awake: 5, slept: 0, set: 0 };
  const nowUs = clockIncludingSuspend({
    awakeUs: () => kernel.awake,
    wallUs: () => 1e15 + kernel.awake + kernel.slept + kernel.set,
    sinceBootUs: () => 1e9 + kernel.awake + kernel.slept,
  });
  for (const change of [
    { set: 3e9 },
    { slept: 2e6 },
    { awake: 700 },
    { set: -3e9 },
    { slept: 9e9 },
  ]) {
    Object.assign(kernel, change);
    assert.equal(nowUs(), kernel.awake + kernel.slept, JSON.stringify(change));
  }
});
