import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DwcpError, failed, succeeded } from '../../src/util/errors.ts';
import { promised } from '../../src/util/promised.ts';
import { begin, callEach, runPlainSteps } from '../../src/util/steps.ts';

test('each call waits for the one before, and the first failure ends them', async () => {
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
    promised((done) => runPlainSteps(steps, done)),
    error,
  );
  assert.deepEqual(seen, ['ask 1', 'answer 1', 'ask 2', 'answer 2']);
});

test('a bug in a step is rethrown', () => {
  const steps = callEach(null as never, () => {});
  assert.throws(() => runPlainSteps(steps, () => {}), TypeError);
});

test('a call that has begun gives its answer, whether that comes before or after the wait', async () => {
  const early = begin<number>((done) => done(succeeded(1)));
  const late = begin<number>((done) => setImmediate(done, succeeded(2)));
  const waits = [early, late].map((steps) => promised((done) => runPlainSteps(steps, done)));
  assert.deepEqual(await Promise.all(waits), [1, 2]);
});
