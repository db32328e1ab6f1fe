import assert from 'node:assert/strict';
import { test } from 'node:test';
import { LINK_MODES, type LinkMode } from '../../../src/ports/link-mode.ts';
import {
  classifyPath,
  DEFAULT_MODE_THRESHOLDS,
  ModeClassifier,
} from '../../../src/protocols/link/mode-classifier.ts';
import type { MeasurementBounds, PathSample } from '../../../src/protocols/link/path-meter.ts';
import { fc } from '../../util/fast-check.ts';

const GBIT = 125e6;
const exactly = (value: number): MeasurementBounds => ({ lowerBound: value, upperBound: value });
const atLeast = (least: number): MeasurementBounds => ({ lowerBound: least, upperBound: null });
const UNKNOWN: MeasurementBounds = { lowerBound: null, upperBound: null };
/**
 * No hysteresis, so that thresholds do not depend on the current mode and only the table is tested.
 */
const FLAT = { ...DEFAULT_MODE_THRESHOLDS, hysteresis: 0 };

function sampleOf(
  atUs: number,
  rttUs: MeasurementBounds,
  bytesPerSec: MeasurementBounds,
): PathSample {
  return { atUs, rttUs, bytesPerSec, lossShare: null };
}

test('a low-latency, fast path is classed as datacenter, a distant or slow one as internet, others as hybrid', () => {
  for (const current of LINK_MODES) {
    const judged = (rttMs: number, rate: number): LinkMode | null => {
      const way = { rttUs: exactly(rttMs * 1000), bytesPerSec: exactly(rate) };
      return classifyPath(way, current, FLAT);
    };
    assert.equal(judged(9.9, GBIT), 'datacenter');
    assert.equal(judged(10, GBIT), 'hybrid');
    assert.equal(judged(50, GBIT), 'hybrid');
    assert.equal(judged(50.1, GBIT), 'internet');
    assert.equal(judged(1, GBIT - 1), 'internet');
  }
});

test("an unmeasured rate does not downgrade a link's mode", () => {
  const near = { rttUs: exactly(1000), bytesPerSec: atLeast(1000) };
  for (const current of LINK_MODES) assert.equal(classifyPath(near, current, FLAT), null);
  const between = { rttUs: exactly(30_000), bytesPerSec: UNKNOWN };
  assert.equal(classifyPath(between, 'datacenter', FLAT), 'hybrid', 'no datacenter at any rate');
  assert.equal(classifyPath(between, 'hybrid', FLAT), null);
  assert.equal(classifyPath(between, 'internet', FLAT), null);
  const far = { rttUs: exactly(60_000), bytesPerSec: UNKNOWN };
  for (const current of LINK_MODES) assert.equal(classifyPath(far, current, FLAT), 'internet');
});

test("round-trip time inflated by the sender's own queues does not put a link in internet mode", () => {
  const queued = { rttUs: { lowerBound: 500, upperBound: 80_000 }, bytesPerSec: exactly(4 * GBIT) };
  for (const current of LINK_MODES) assert.equal(classifyPath(queued, current, FLAT), null);
});

test('leaving a mode requires crossing its threshold by 20 %', () => {
  const way = (rttMs: number, rate: number) => ({
    rttUs: exactly(rttMs * 1000),
    bytesPerSec: exactly(rate),
  });
  assert.equal(classifyPath(way(11.9, GBIT), 'datacenter', DEFAULT_MODE_THRESHOLDS), 'datacenter');
  assert.equal(classifyPath(way(12.1, GBIT), 'datacenter', DEFAULT_MODE_THRESHOLDS), 'hybrid');
  assert.equal(
    classifyPath(way(1, 0.81 * GBIT), 'datacenter', DEFAULT_MODE_THRESHOLDS),
    'datacenter',
  );
  assert.equal(
    classifyPath(way(1, 0.79 * GBIT), 'datacenter', DEFAULT_MODE_THRESHOLDS),
    'internet',
  );
  assert.equal(classifyPath(way(41, 2 * GBIT), 'internet', DEFAULT_MODE_THRESHOLDS), 'internet');
  assert.equal(classifyPath(way(39, 2 * GBIT), 'internet', DEFAULT_MODE_THRESHOLDS), 'hybrid');
  assert.equal(classifyPath(way(8.1, GBIT), 'hybrid', DEFAULT_MODE_THRESHOLDS), 'hybrid');
  assert.equal(classifyPath(way(7.9, GBIT), 'hybrid', DEFAULT_MODE_THRESHOLDS), 'datacenter');
});

function judgeOf(rttsMs: readonly number[]): ModeClassifier {
  const judge = new ModeClassifier();
  rttsMs.forEach((ms, index) => {
    judge.add(sampleOf(index * 1000, exactly(ms * 1000), UNKNOWN));
  });
  return judge;
}

test('a link mode is recommended only after a full window of samples, of which 70 % agree', () => {
  assert.equal(judgeOf(Array(9).fill(80)).verdict('datacenter'), null);
  assert.equal(judgeOf(Array(10).fill(80)).verdict('datacenter')?.mode, 'internet');
  const mixed = (far: number): number[] => [...Array(10 - far).fill(30), ...Array(far).fill(80)];
  assert.equal(judgeOf(mixed(7)).verdict('datacenter')?.mode, 'internet');
  assert.equal(judgeOf(mixed(6)).verdict('datacenter'), null, 'six of ten');
});

test('a link mode recommendation reports its reason, its confidence and since when the samples agree', () => {
  const verdict = judgeOf([...Array(3).fill(30), ...Array(7).fill(80)]).verdict('datacenter');
  assert.equal(verdict?.sinceUs, 3000);
  assert.equal(verdict?.confidence, 0.7);
  assert.match(verdict?.reason ?? '', /round trip 80\.0 ms, rate unknown/);
});

test('uninformative samples do not displace informative ones, and old samples expire', () => {
  const judge = judgeOf(Array(10).fill(80));
  for (let index = 0; index < 20; index += 1) judge.add(sampleOf(20_000, UNKNOWN, UNKNOWN));
  assert.equal(judge.verdict('datacenter')?.mode, 'internet');
  judge.add(sampleOf(60_000_000, exactly(80_000), UNKNOWN));
  assert.equal(judge.verdict('datacenter'), null, 'one sample of now is no window');
});

test('outliers in fewer than half of the samples do not change the median', () => {
  fc.assert(
    fc.property(fc.array(fc.nat(2_000_000), { minLength: 3, maxLength: 3 }), (outliers) => {
      const judge = judgeOf([...Array(7).fill(80)]);
      for (const us of outliers) judge.add(sampleOf(8000, exactly(us), UNKNOWN));
      return judge.verdict('datacenter')?.mode === 'internet';
    }),
  );
});
