import assert from 'node:assert/strict';
import { test } from 'node:test';
import { EMPTY_TRANSFER_PROGRESS } from '../../src/ports/hypervisor/outgoing.ts';
import { ConfidenceEstimator } from '../../src/protocols/forecast/confidence.ts';
import {
  estimateMigrationMs,
  estimateTimeLeftMs,
  steadyDirtyModel,
} from '../../src/protocols/forecast/duration.ts';
import { HORIZON_SAMPLES, LinkForecaster } from '../../src/protocols/forecast/link-forecast.ts';
import { MigrationMeter } from '../../src/protocols/forecast/migration-meter.ts';
import { Ar1Predictor } from '../../src/protocols/forecast/predictors.ts';
import { seededRandomStream } from '../../src/util/seeded-stream.ts';
import { fc } from '../util/fast-check.ts';

const MB = 1e6;

test('a steady link is forecast at its rate, and an oscillating one at its mean', () => {
  const steady = new LinkForecaster();
  assert.equal(steady.forecast(), null);
  for (let sample = 0; sample < 50; sample += 1) steady.add(80 * MB);
  assert.equal(Math.round(steady.forecast()?.bytesPerSec ?? 0), 80 * MB);
  const swinging = new Ar1Predictor();
  for (let sample = 0; sample < 60; sample += 1) swinging.add(sample % 2 === 0 ? 40 : 60);
  assert.ok(Math.abs((swinging.predictMean(HORIZON_SAMPLES) ?? 0) - 50) < 2);
});

test("after a link's rate falls to a quarter, the forecast closes half of the gap within three samples", () => {
  const link = new LinkForecaster();
  for (let sample = 0; sample < 60; sample += 1) link.add(100 * MB);
  for (let sample = 0; sample < 3; sample += 1) link.add(25 * MB);
  assert.ok((link.forecast()?.bytesPerSec ?? 0) <= 62.5 * MB);
});

test('a confidence interval is null at first, and then covers the requested share of the samples', () => {
  for (const wanted of [0.8, 0.9]) {
    const chance = seededRandomStream(7);
    const confidence = new ConfidenceEstimator(wanted);
    assert.equal(confidence.interval(1), null);
    let [inside, known] = [0, 0];
    for (let step = 0; step < 5_000; step += 1) {
      // The noise doubles halfway through, and the interval's width must follow.
      const spread = step < 2_500 ? 0.2 : 0.4;
      const actual = Math.exp((chance.below(2_000) / 1_000 - 1) * spread);
      const interval = confidence.interval(1);
      if (interval !== null) {
        known += 1;
        if (actual >= interval.low && actual <= interval.high) inside += 1;
      }
      confidence.recordOutcome(1, actual);
    }
    assert.ok(known > 4_980);
    assert.ok(Math.abs(inside / known - wanted) < 0.02, `${inside / known}`);
  }
});

test('the predicted duration of a migration lies within the bounds for an idle and a constantly writing VM', () => {
  const amounts = fc.record({
    bytes: fc.integer({ min: MB, max: 1e5 * MB }),
    bytesPerSec: fc.integer({ min: MB, max: 1e4 * MB }),
    share: fc.double({ min: 0, max: 0.95, noNaN: true }),
    maxDowntimeMs: fc.integer({ min: 10, max: 1_000 }),
  });
  const property = fc.property(amounts, ({ bytes, bytesPerSec, share, maxDowntimeMs }) => {
    const dirty = share * bytesPerSec;
    const dirtied = steadyDirtyModel(dirty, bytes);
    const lasts = estimateMigrationMs({
      bytes,
      bytesPerSec,
      dirtiedBytesAfter: dirtied,
      maxDowntimeMs,
    });
    const bounds = estimateTimeLeftMs(bytes, bytesPerSec, dirty);
    // A guest that writes nearly as fast as the link may not converge within forty rounds.
    if (lasts === null) return assert.ok(share > 0.8);
    assert.ok(bounds !== null && lasts >= bounds.low - 1 && lasts <= bounds.high + 1);
  });
  fc.assert(property, { seed: 18 });
});

test('a migration is predicted to converge with a small hot set, but not if all memory is dirtied that fast', () => {
  const migration = { bytes: 1000 * MB, bytesPerSec: 100 * MB, maxDowntimeMs: 300 };
  // The guest writes at twice the link's rate, but only to 20 MB, which can be sent during the
  // downtime.
  assert.equal(
    Math.round(
      estimateMigrationMs({
        ...migration,
        dirtiedBytesAfter: steadyDirtyModel(200 * MB, 20 * MB),
      }) ?? 0,
    ),
    10_200,
  );
  assert.equal(
    estimateMigrationMs({ ...migration, dirtiedBytesAfter: steadyDirtyModel(200 * MB, 1000 * MB) }),
    null,
  );
});

test("three consecutive outliers reset a link's forecast to the new rate, and a single outlier does not", () => {
  const after = (...rates: number[]): number => {
    const link = new LinkForecaster();
    for (const rate of [...Array(60).fill(100), ...rates]) link.add(rate);
    return link.forecast()?.bytesPerSec ?? 0;
  };
  assert.deepEqual([after(25, 25, 25), after(400, 400, 400)], [25, 400]);
  assert.ok(after(25) > 75);
});

test("the migration meter distinguishes a hot set from uniform writes, and a bandwidth limit from the link's rate", () => {
  const metered = (secondRate: number, maxBandwidth: number): MigrationMeter => {
    const sample = {
      ...EMPTY_TRANSFER_PROGRESS,
      totalBytes: 100 * MB,
      wireBytes: 110 * MB,
      maxBandwidth,
    };
    const meter = new MigrationMeter({ ...sample, nowUs: 0, isCopying: true });
    meter.add({ ...sample, nowUs: 10e6, isCopying: true, dirtyBytesPerSec: MB });
    meter.add({ ...sample, nowUs: 11e6, isCopying: false, dirtyBytesPerSec: secondRate });
    return meter;
  };
  const [hot, even] = [metered(10 * MB, 0), metered(1.1 * MB, 10 * MB)];
  assert.deepEqual([hot.profile().hotBytes, even.profile().hotBytes], [10 * MB, 100 * MB]);
  assert.deepEqual([hot.linkBytesPerSec(), even.linkBytesPerSec()], [10 * MB, null]);
});
