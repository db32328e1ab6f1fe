import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type ParkingInput, ParkingLatch } from '../../../src/protocols/vms/parking.ts';
import { DwcpError, type ErrorCode, failed, succeeded } from '../../../src/util/errors.ts';

const PARK = { type: 'park', freeze: 'none' } as const;
const UNPARK = { type: 'unpark' } as const;
const RESUME = { type: 'resumeRequested' } as const;
const DONE = { type: 'stepEnded', outcome: succeeded(undefined) } as const;
const failure = (code: ErrorCode): ParkingInput => ({
  type: 'stepEnded',
  outcome: failed(new DwcpError(code, 'it failed')),
});

/** The steps that run, and the successes that are reported. */
function play(latch: ParkingLatch, ...inputs: readonly ParkingInput[]): string {
  return inputs
    .flatMap((input) => latch.step(input))
    .flatMap((effect) => {
      if (effect.type === 'run') return effect.step;
      return 'outcome' in effect && effect.outcome.ok ? effect.type : [];
    })
    .join(' ');
}

test('a VM that failed to park stays latched until unpark has undone the steps', () => {
  const latch = new ParkingLatch('vm', false);
  assert.equal(play(latch, PARK, DONE, failure('ERR_DWCP_STORAGE'), RESUME), 'pause release');
  assert.equal(play(latch, UNPARK, DONE), 'reacquire resume');
  assert.ok(latch.isLatched);
  assert.equal(play(latch, DONE), 'unparked');
  assert.ok(!latch.isParked);
});

test('a VM counts as paused only from the end of its pause until it is resumed', () => {
  const latch = new ParkingLatch('vm', false);
  const hasPausedAfter = (...inputs: readonly ParkingInput[]): boolean => {
    play(latch, ...inputs);
    return latch.hasPaused;
  };
  assert.equal(hasPausedAfter(PARK, failure('ERR_DWCP_UNSUPPORTED')), false);
  assert.equal(hasPausedAfter(PARK, DONE, failure('ERR_DWCP_STORAGE')), true);
  assert.equal(hasPausedAfter(UNPARK, DONE, DONE), false);
});

test('park and unpark overtake each other between two steps', () => {
  const latch = new ParkingLatch('vm', false);
  assert.equal(play(latch, PARK, UNPARK, DONE), 'pause reacquire');
  assert.equal(
    play(latch, PARK, DONE, DONE, DONE, DONE, DONE),
    'pause release freeze confirm parked',
  );
});

test('unpark leaves a VM that a migration froze to that migration', () => {
  const steps = play(
    new ParkingLatch('vm', false),
    { ...PARK, freeze: 'drained' },
    DONE,
    DONE,
    UNPARK,
  );
  assert.equal(steps, 'freeze confirm parked unparked');
});

test("a request to resume undoes an earlier agent's parking, unless the VM has run since", () => {
  assert.equal(play(new ParkingLatch('vm', true), RESUME, DONE, DONE), 'reacquire resume unparked');
  assert.equal(play(new ParkingLatch('vm', true), { type: 'seenRunning' }, RESUME), 'unparked');
});

test('unparking is repeated after a timeout, and after a refusal only on request', () => {
  const latch = new ParkingLatch('vm', true);
  const [timeout, refusal] = [failure('ERR_DWCP_TIMEOUT'), failure('ERR_DWCP_QMP')];
  assert.equal(play(latch, UNPARK, DONE, timeout, refusal), 'reacquire resume reacquire');
  assert.ok(latch.isParked && !latch.isLatched);
  assert.equal(play(latch, UNPARK), 'reacquire');
});

test('only a VM whose parking has succeeded can be saved, and nothing resumes it afterwards', () => {
  const latch = new ParkingLatch('vm', false);
  play(latch, PARK, DONE, DONE, DONE, failure('ERR_DWCP_STORAGE'));
  assert.ok(!latch.isConfirmed);
  play(latch, PARK, DONE, DONE, DONE, DONE);
  assert.ok(latch.isConfirmed);
  assert.equal(play(latch, { type: 'save' }, UNPARK, RESUME, PARK, { type: 'seenRunning' }), '');
  assert.ok(latch.isLatched);
});
