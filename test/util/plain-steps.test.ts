import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DwcpError, failed, succeeded } from '../../src/util/errors.ts';
import { toPromise } from '../../src/util/promised.ts';
import { callEach, runStepsWithoutClock, startCall } from '../../src/util/steps.ts';

test('steps run one after another, and the first failure stops the sequence', async () => {
  const error = new DwcpError('ERR_DWCP_STORAGE', 'full');
  const seen: string[] = [];
  const steps = callEach([1, 2, 3], (item, done) => {
    seen.push(`ask ${item}`);
    setImmediate(() => {
      seen.push(`answer ${item}`);
      done(item === 2 ? failed(error) : succeeded(undefined));
    });
  });
  await assert.rejects(
    toPromise((done) => runStepsWithoutClock(steps, done)),
    error,
  );
  assert.deepEqual(seen, ['ask 1', 'answer 1', 'ask 2', 'answer 2']);
});

test('a programming error in a step is rethrown', () => {
  const steps = callEach(null as never, () => {});
  assert.throws(() => runStepsWithoutClock(steps, () => {}), TypeError);
});

test('a call started with begin() delivers its result, whether it completes before or after it is awaited', async () => {
  const early = startCall<number>((done) => done(succeeded(1)));
  const late = startCall<number>((done) => setImmediate(done, succeeded(2)));
  const waits = [early, late].map((steps) =>
    toPromise((done) => runStepsWithoutClock(steps, done)),
  );
  assert.deepEqual(await Promise.all(waits), [1, 2]);
});
