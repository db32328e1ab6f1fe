/** An agent, its libraries and the test runner share one process, and must not disturb each other. */
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { write, writeSync } from 'node:fs';
import { test } from 'node:test';
import { promisify } from 'node:util';
import { runToEnd, violationOf } from './agents.ts';

test("a test's mock timers are suspended during a simulation run, and work again afterwards", async ({
  mock,
}) => {
  mock.timers.enable();
  await runToEnd(async () => {
    const startMs = Date.now();
    await new Promise((resolve) => setTimeout(resolve, 300));
    assert.equal(Date.now() - startMs, 300);
  });
  const fired = mock.fn();
  setTimeout(fired, 50);
  mock.timers.tick(50);
  assert.deepEqual([fired.mock.callCount(), Date.now()], [1, 50]);
});

test('process listeners added by a simulated agent are removed when the run ends', async () => {
  const events = ['SIGTERM', 'uncaughtException', 'unhandledRejection', 'exit'];
  const counts = (): number[] => events.map((event) => process.listenerCount(event));
  const before = counts();
  await runToEnd(() => {
    for (const event of events) process.once(event, () => {});
  });
  assert.deepEqual(counts(), before);
});

test('a simulated agent may write to file descriptor 2, but not to other real descriptors', async ({
  mock,
}) => {
  const printed = mock.method(process.stderr, 'write', () => true);
  await runToEnd(async () => {
    assert.equal((await promisify(write)(2, 'é', null, 'utf8')).bytesWritten, 2);
    assert.equal(writeSync(2, Buffer.from('abcd'), 1, 2), 2);
  });
  assert.deepEqual(
    printed.mock.calls.map((call) => String(call.arguments[0])),
    ['é', 'bc'],
  );
  assert.equal((await violationOf(() => writeSync(99, 'text')))?.checker, 'tripwire');
});

test('random UUIDs are determined by the seed, and differ between hosts', async () => {
  const draw = async (seed: number): Promise<string[]> => {
    const ids: string[] = [];
    const agent = (): unknown => ids.push(randomUUID(), crypto.randomUUID());
    assert.equal(await violationOf(agent, { hosts: 2, seed }), null);
    return ids;
  };
  const ids = await draw(1);
  assert.deepEqual(await draw(1), ids);
  assert.equal(new Set([...ids, ...(await draw(2))]).size, 8);
  for (const id of ids)
    assert.match(id, /^[\da-f]{8}-[\da-f]{4}-4[\da-f]{3}-[89ab][\da-f]{3}-[\da-f]{12}$/);
});

test('without a settled callback, a run whose agent never returns passes when the time is up', async () => {
  assert.equal(await violationOf(() => new Promise(() => {})), null);
});
