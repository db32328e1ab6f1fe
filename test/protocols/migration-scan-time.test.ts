/** The last dirty page scan is a part of the downtime that no measure shortens. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ConvergenceLadder } from '../../src/protocols/migration/ladder.ts';
import { succeeded } from '../../src/util/errors.ts';

const LIMITS = { maxDowntimeMs: 300, maxDowntimeCeilingMs: 300, throttlePercentMax: 0 };

/** The link sends 1 MB in each millisecond, and every round leaves as much as the one before. */
function roundOf(round: number, scanMs: number, sendingMs: number) {
  const rates = { dirtyBytesPerSec: 1e9, maxBytesPerSec: 0, stopped: false };
  return {
    ...rates,
    round,
    scanMs,
    sentBytes: 1e9,
    elapsedUs: 1e6,
    remainingBytes: sendingMs * 1e6,
  };
}

function ending(scanMs: number, sendingMs: number) {
  const ladder = new ConvergenceLadder(LIMITS);
  for (let round = 1; ; round += 1) {
    let { action } = ladder.decideAfterRound(roundOf(round, scanMs, sendingMs));
    while (action === 'help')
      action = ladder.onConvergenceMeasureDone(succeeded(undefined)).next?.action ?? 'round';
    if (action !== 'round') return [action, ...ladder.steps];
  }
}

test('the predicted downtime includes the time of the final memory scan', () => {
  assert.equal(
    new ConvergenceLadder(LIMITS).evaluateHeldMigrationRound(roundOf(1, 120, 50))
      .predictedDowntimeMs,
    170,
  );
  assert.deepEqual(ending(120, 50), ['stopAndCopy']);
});

test('a scan time that alone exceeds the downtime limit is added to the limit at once, and is reported', () => {
  const step = 'the last dirty page scan adds 900 ms to the downtime limit of 300 ms';
  assert.deepEqual(ending(900, 50), ['stopAndCopy', step]);
});

test('a scan time below the downtime limit is added to the limit only after every other convergence measure', () => {
  const step = 'the last dirty page scan adds 200 ms to the downtime limit of 300 ms';
  assert.deepEqual(ending(200, 200), ['stopAndCopy', 'compress more', 'more streams', step]);
});

test('scan time does not raise the limit if the dirty pages alone exceed the downtime limit', () => {
  for (const scanMs of [200, 900]) {
    assert.deepEqual(ending(scanMs, 400), ['abort', 'compress more', 'more streams']);
  }
});
