import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ConvergenceLadder } from '../../src/protocols/migration/ladder.ts';

const MIB = 2 ** 20;
const LIMITS = { maxDowntimeMs: 300, maxDowntimeCeilingMs: 300, throttlePercentMax: 0 };
const QUIET = { dirtyBytesPerSec: 1000, maxBytesPerSec: 0, stopped: false };

/** The first round of a VM of 16 GiB, in 20 s. */
function firstRound(dataBytes: number, remainingBytes: number) {
  const sentBytes = 16_384 * MIB;
  return {
    ...QUIET,
    round: 1,
    sentBytes,
    dataBytes,
    elapsedUs: 20e6,
    remainingBytes,
  };
}

test('unused memory does not make a slow link look fast enough to pause the VM', () => {
  const ladder = new ConvergenceLadder(LIMITS);
  const { action, reason } = ladder.decideAfterRound(firstRound(100 * MIB, 5 * MIB));
  assert.equal(action, 'round');
  assert.match(reason, /would need 1000 ms/);
});

test('the time spent on unused memory does not keep a VM from converging on a fast link', () => {
  const ladder = new ConvergenceLadder(LIMITS);
  ladder.decideAfterRound(firstRound(MIB, 5 * MIB));
  const second = {
    ...QUIET,
    round: 2,
    sentBytes: 5 * MIB,
    elapsedUs: 5000,
    remainingBytes: 2 * MIB,
  };
  assert.equal(ladder.decideAfterRound(second).action, 'stopAndCopy');
});

test('a small rest is not judged by unused memory either, and a small round corrects that', () => {
  const ladder = new ConvergenceLadder(LIMITS);
  assert.equal(ladder.decideAfterRound(firstRound(MIB, MIB / 2)).action, 'round');
  const second = { ...QUIET, round: 2, sentBytes: MIB / 2, elapsedUs: 5000 };
  assert.equal(
    ladder.decideAfterRound({ ...second, remainingBytes: MIB / 2 }).action,
    'stopAndCopy',
  );
});
