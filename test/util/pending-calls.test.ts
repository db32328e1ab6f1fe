import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type Completion, DwcpError, succeeded } from '../../src/util/errors.ts';
import { PendingCalls } from '../../src/util/pending-calls.ts';

const never = (): void => {};

test('a pending call ends on its response, its abort signal, its time-out, or the closing of the responder', async () => {
  const calls = new PendingCalls();
  assert.equal(await calls.begin<number>((done) => done(succeeded(7))), 7);
  const controller = new AbortController();
  const aborted = calls.begin(never, { signal: controller.signal });
  controller.abort();
  await assert.rejects(aborted, { code: 'ERR_DWCP_CANCELLED' });
  await assert.rejects(calls.begin(never, { signal: controller.signal }), {
    code: 'ERR_DWCP_CANCELLED',
  });
  await assert.rejects(calls.begin(never, { timeoutMs: 1 }), { code: 'ERR_DWCP_TIMEOUT' });
  const signal = AbortSignal.timeout(1);
  // An AbortSignal's timer does not keep the process alive, so this interval must.
  const alive = setInterval(never, 1000);
  await assert.rejects(calls.begin(never, { signal }), { code: 'ERR_DWCP_TIMEOUT' });
  clearInterval(alive);
  const open = calls.begin(never);
  calls.close(new DwcpError('ERR_DWCP_CLOSED', 'stopped'));
  await assert.rejects(open, { code: 'ERR_DWCP_CLOSED' });
  await assert.rejects(calls.begin(never), { code: 'ERR_DWCP_CLOSED' });
});

test('a response that arrives after its call has ended is ignored', async () => {
  const calls = new PendingCalls();
  let answer: Completion<number> = never;
  const late = calls.begin<number>(
    (done) => {
      answer = done;
    },
    { timeoutMs: 1 },
  );
  await assert.rejects(late, { code: 'ERR_DWCP_TIMEOUT' });
  answer(succeeded(1));
});

test('a time-out beyond the range of timers does not expire at once', async () => {
  const answerLater = (done: Completion<number>) => void setTimeout(done, 10, succeeded(7));
  for (const timeoutMs of [2 ** 31, Number.POSITIVE_INFINITY]) {
    assert.equal(await new PendingCalls().begin(answerLater, { timeoutMs }), 7);
  }
});
