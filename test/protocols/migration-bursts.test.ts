/** The downtime of a guest that writes in bursts after its dirty pages were counted. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ConvergenceLadder } from '../../src/protocols/migration/ladder.ts';
import { succeeded } from '../../src/util/errors.ts';
import { fc } from '../util/fast-check.ts';

const BYTES_PER_MS = 50_000;
const LIMIT_MS = 300;

interface Guest {
  /** Its steady writes, as a share of the link's rate. */
  readonly load: number;
  /** How long the link needs for the burst that an unthrottled guest adds to this round. */
  readonly burstMs?: (round: number) => number;
  /** Time that the round loses without sending anything. */
  readonly delayMs?: (round: number) => number;
  readonly throttlePercentMax?: number;
}

function migrate({ load, burstMs, delayMs, throttlePercentMax = 99 }: Guest) {
  const limits = { maxDowntimeMs: LIMIT_MS, maxDowntimeCeilingMs: LIMIT_MS, throttlePercentMax };
  const ladder = new ConvergenceLadder(limits);
  const reasons: string[] = [];
  let sendingMs = 10_000;
  let hasShownBurst = false;
  for (let round = 1; round < 100; round += 1) {
    const elapsedMs = sendingMs + (delayMs?.(round) ?? 0);
    const remainingMs = load * (1 - ladder.throttle.percent / 100) * elapsedMs;
    let decision = ladder.decideAfterRound({
      round,
      sentBytes: sendingMs * BYTES_PER_MS,
      elapsedUs: elapsedMs * 1000,
      remainingBytes: remainingMs * BYTES_PER_MS,
      dirtyBytesPerSec: (remainingMs / elapsedMs) * BYTES_PER_MS * 1000,
      maxBytesPerSec: 0,
      stopped: false,
    });
    reasons.push(decision.reason);
    while (decision.action === 'help') {
      const { next } = ladder.onConvergenceMeasureDone(succeeded(undefined));
      decision = next ?? { ...decision, action: 'round' };
    }
    const { percent } = ladder.throttle;
    sendingMs = remainingMs + (burstMs?.(round + 1) ?? 0) * (1 - percent / 100);
    if (decision.action === 'round') {
      hasShownBurst ||= remainingMs <= LIMIT_MS && sendingMs > remainingMs;
      continue;
    }
    const hasWaited = reasons.some((reason) => reason.includes('burst'));
    return {
      action: decision.action,
      round,
      downtimeMs: sendingMs,
      percent,
      hasWaited,
      hasShownBurst,
    };
  }
  return assert.fail('it always ends');
}

test('a guest that has shown a burst in a short round is paused within the limit, whenever the next comes', () => {
  const endings = [2, 3, 4].flatMap((period) =>
    Array.from({ length: 20 * period }, (_, at) => {
      const burstMs = (round: number): number => (round % period === at % period ? 450 : 0);
      return migrate({ load: 0.02 * (1 + Math.floor(at / period)), burstMs });
    }),
  );
  const warned = endings.filter(({ hasShownBurst }) => hasShownBurst);
  assert.ok(warned.length > 100, `${warned.length} of ${endings.length}`);
  const late = warned.filter(
    ({ action, downtimeMs }) => action !== 'stopAndCopy' || downtimeMs > LIMIT_MS,
  );
  assert.equal(late.length, 0, JSON.stringify(late[0]));
});

test('a single burst costs a few rounds, and no throttle', () => {
  const { hasWaited, percent, round } = migrate({
    load: 0.1,
    burstMs: (at) => (at === 4 ? 450 : 0),
  });
  assert.deepEqual([hasWaited, percent, round], [true, 0, 8]);
});

test('bursts do not fail the migration of a guest that may not be throttled', () => {
  const burstMs = (round: number): number => (round % 2) * 450;
  assert.equal(migrate({ load: 0.1, burstMs, throttlePercentMax: 0 }).action, 'stopAndCopy');
});

test('a steady guest never waits for a burst, even if a busy host delays its rounds', () => {
  const loads = fc.double({ min: 0.001, max: 20, noNaN: true });
  const delays = fc.array(fc.integer({ min: 0, max: 1_000 }), { maxLength: 8 });
  fc.assert(
    fc.property(loads, delays, (load, delaysMs) => {
      const delayMs = (round: number): number => delaysMs[round] ?? 0;
      return !migrate({ load, delayMs }).hasWaited;
    }),
    { numRuns: 1000 },
  );
});
