import assert from 'node:assert/strict';
import { test } from 'node:test';
import { anyError, showOnTimeout, until } from './until.ts';

const refuse = (): never => {
  throw new Error('connection refused');
};

test('until resolves with the first truthy result', async () => {
  const results = [false, null, undefined, 'leader a', 'leader b'];
  assert.equal(await until(async () => results.shift()), 'leader a');
});

test('a time-out shows the last result and the observed state', async () => {
  const hide = showOnTimeout(() => 'host b is down');
  const options = { withinMs: 5, seen: () => ({ streams: 2 }) };
  const wait = () => until(() => null, 'three streams', options);
  await assert.rejects(wait, /three streams\nlast observation: null\n.*streams: 2.*\n.*b is down/);
  hide();
  await assert.rejects(wait, /streams: 2 }$/);
});

test('an error ends the wait, unless the caller asks to retry', async () => {
  await assert.rejects(until(refuse), { message: 'connection refused' });
  await assert.rejects(
    until(refuse, 'an answer', { withinMs: 5, retriesOn: anyError }),
    /last observation: Error: connection refused/,
  );
});
