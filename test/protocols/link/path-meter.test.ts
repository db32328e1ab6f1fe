import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { BulkPathStats } from '../../../src/ports/transport.ts';
import { ModeClassifier } from '../../../src/protocols/link/mode-classifier.ts';
import {
  PathMeter,
  type PathMeterInput,
  type PathSample,
} from '../../../src/protocols/link/path-meter.ts';

const SECOND_US = 1_000_000;
const NOTHING: BulkPathStats = {
  streams: 4,
  rttUs: 30_000,
  rttMinUs: 20_000,
  rttVarUs: 500,
  segmentsSent: 0,
  segmentsResent: 0,
  busyUs: 0,
  heldUs: 0,
  ackedBytes: 0,
  idlePulls: 0,
};
/** The counters' growth in one second, on four streams that always have data to send. */
const BUSY = { ackedBytes: 50e6, busyUs: 4e6, segmentsSent: 1000, segmentsResent: 10 };

/** The sample of one second in which the counters grew by this. */
function second(
  growth: Partial<BulkPathStats>,
  more: Partial<PathMeterInput> = {},
): PathSample | null {
  const meter = new PathMeter();
  const given = { pingRttUs: null, limitBytesPerSec: 0, ...more };
  assert.equal(
    meter.sample({ ...given, nowUs: 0, facts: NOTHING }),
    null,
    'one look is no interval',
  );
  return meter.sample({ ...given, nowUs: SECOND_US, facts: { ...NOTHING, ...growth } });
}

test('a link saturated for the whole interval gives a lower and an upper bound on its rate', () => {
  assert.deepEqual(second(BUSY)?.bytesPerSec, { lowerBound: 50e6, upperBound: 50e6 });
});

test('an interval limited by the sender is not evidence of a slow network path', () => {
  const only = { lowerBound: 50e6, upperBound: null };
  const idle = second({ ...BUSY, idlePulls: 1 });
  assert.deepEqual(idle?.bytesPerSec, only, 'it found nothing to send');
  const starved = second({ ...BUSY, busyUs: 3e6 });
  assert.deepEqual(starved?.bytesPerSec, only, 'its sockets ran empty');
  const held = second({ ...BUSY, heldUs: 1e6 });
  assert.deepEqual(held?.bytesPerSec, only, 'the peer did not read');
  const paced = second(BUSY, { limitBytesPerSec: 51e6 });
  assert.deepEqual(paced?.bytesPerSec, only, 'its operator limited it');
});

test('an idle link yields no rate estimate, and a round-trip time only after a ping', () => {
  const silent = second({});
  assert.deepEqual(silent?.bytesPerSec, { lowerBound: null, upperBound: null });
  assert.deepEqual(
    silent?.rttUs,
    { lowerBound: null, upperBound: null },
    'what the kernel has is of long ago',
  );
  assert.deepEqual(second({}, { pingRttUs: 700 })?.rttUs, { lowerBound: 700, upperBound: 700 });
});

/** The modes that an idle `datacenter` link is advised to take, with one ping a second. */
function modesAdvisedBy(pingsMs: readonly number[], kernelRttMs: number): string[] {
  const [meter, classifier] = [new PathMeter(), new ModeClassifier()];
  const facts = { ...NOTHING, rttMinUs: kernelRttMs * 1000 };
  const modes = pingsMs.flatMap((pingMs, at) => {
    const input = { nowUs: at * SECOND_US, facts, pingRttUs: pingMs * 1000, limitBytesPerSec: 0 };
    const sample = meter.sample(input);
    if (sample !== null) classifier.add(sample);
    return classifier.verdict('datacenter')?.mode ?? [];
  });
  return [...new Set(modes)];
}

/** Picked from the pings over loopback of an agent that was receiving VMs. */
const BUSY_HOST_PINGS_MS = [5, 17, 16, 7, 10, 8, 16, 55, 37, 32, 32, 4, 5, 14, 25, 4, 41, 17, 18];

test('the slow pings of a busy host do not make a short path count as long', () => {
  assert.deepEqual(modesAdvisedBy(BUSY_HOST_PINGS_MS, 0.05), []);
  const overloaded = BUSY_HOST_PINGS_MS.map((ms) => 10 * ms);
  assert.deepEqual(modesAdvisedBy(overloaded, 0.05), []);
});

test('a long path is recognized although its hosts are busy', () => {
  const pingsMs = BUSY_HOST_PINGS_MS.map((ms) => 80 + 10 * ms);
  assert.deepEqual(modesAdvisedBy(pingsMs, 80), ['internet']);
});

test('steady pings show that the path of an idle link has become longer', () => {
  const pingsMs = [81, 84, 82, 88, 81, 83, 81, 86, 82, 81, 85, 82, 81, 83];
  assert.deepEqual(modesAdvisedBy(pingsMs, 0.05), ['internet']);
});

test("round-trip time measured under the link's own load is only an upper bound", () => {
  assert.deepEqual(second(BUSY)?.rttUs, { lowerBound: 20_000, upperBound: 30_000 });
  const light = second({ ...BUSY, idlePulls: 5 });
  assert.deepEqual(light?.rttUs, { lowerBound: 30_000, upperBound: 30_000 });
});

test('loss is the share of sent data that was retransmitted', () => {
  assert.equal(second(BUSY)?.lossShare, 0.01);
  assert.equal(second({})?.lossShare, null);
});

test('an interval in which a stream opened, closed or restarted yields no measurement', () => {
  assert.equal(second({ ...BUSY, streams: 5 }), null);
  assert.equal(second({ ...BUSY, ackedBytes: -1 }), null);
  assert.equal(second({ ...BUSY, segmentsSent: -1 }), null);
});
