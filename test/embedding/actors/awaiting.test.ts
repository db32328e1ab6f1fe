/** Actors whose handlers return promises, and the signal that ends an instance. */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { runInNewContext } from 'node:vm';
import { dwcp } from '#wire';
import { defineActor, type MessageContext } from '../../../src/index.ts';
import { QUEUE_LENGTH_MAX } from '../../../src/protocols/messaging/types.ts';
import { probe } from '../../conformance/embedder/probe-actor.ts';
import { until } from '../../util/until.ts';
import { startHost } from './one-host.ts';

const CRASHED = { code: 'ERR_DWCP_HANDLER_FAILED' };
const TYPES = { message: dwcp.LinkPing, reply: dwcp.LinkRefused };

interface Call extends MessageContext<dwcp.ILinkPing, dwcp.ILinkRefused> {
  readonly state: string;
  readonly token: number | null | undefined;
  readonly resolve: (state: string) => void;
  readonly reject: (error: Error) => void;
}

/** An actor whose promises the test settles. `call(n)` waits for its nth message, from 0. */
function startPuppet(context: TestContext) {
  const calls: Call[] = [];
  const puppet = defineActor({
    ...TYPES,
    name: 'puppet',
    initialState: () => 'initial',
    behavior: (state, { token }, tools) =>
      new Promise<string>((resolve, reject) =>
        calls.push({ ...tools, state, token, resolve, reject }),
      ),
  });
  const host = startHost(context, [puppet, probe]);
  /** Every actor that could take a turn has had one. */
  const rest = () => host.actor(probe).ask({ verb: 'echo' });
  const call = (index: number) => until(() => calls[index]);
  return { ...host, puppet: host.actor(puppet), calls, call, rest };
}

test("an async actor's state type is inferred, and its initial state may be any thenable", async (context) => {
  const adder = defineActor({
    ...TYPES,
    name: 'adder',
    // A promise of another realm is no instance of this one's `Promise`.
    initialState: (): PromiseLike<{ sum: number }> =>
      runInNewContext('Promise.resolve({ sum: 1 })'),
    async behavior({ sum }, { token }, { reply }) {
      await null;
      reply({ message: (sum satisfies number).toFixed() });
      return { sum: sum + (token ?? 0) };
    },
  });
  // @ts-expect-error: the promise holds no state.
  defineActor({ ...TYPES, name: 'wrong', initialState: async () => 0, behavior: async () => {} });
  const { actor } = startHost(context, [adder]);
  actor(adder).tell({ token: 2 });
  assert.equal((await actor(adder).ask({})).message, '3');
});

test('messages and timers wait until an async handler settles, and the mailbox limit still applies', async (context) => {
  const { puppet, calls, call, rest, actor } = startPuppet(context);
  puppet.tell({ token: 1 });
  const first = await call(0);
  first.setTimer('cancelled', 1, { token: 8 });
  first.setTimer('kept', 1, { token: 2 });
  actor(probe).tell({ verb: 'remind', text: 'later', number: 20 });
  await until(async () => (await actor(probe).ask({ verb: 'report' })).notes?.length);
  for (let count = 0; count < QUEUE_LENGTH_MAX; count += 1) puppet.tell({ token: 3 });
  await assert.rejects(puppet.ask({}), { code: 'ERR_DWCP_LIMIT' });
  await rest();
  assert.equal(calls.length, 1);
  first.cancelTimer('cancelled');
  first.resolve('next');
  const { state, token } = await call(1);
  assert.deepEqual([state, token], ['next', 2]);
});

test('an ask that timed out is still handled, and its late reply is not delivered to another ask', async (context) => {
  const { puppet, call } = startPuppet(context);
  puppet.tell({ token: 1 });
  await assert.rejects(puppet.ask({ token: 2 }, { timeoutMs: 1 }), { code: 'ERR_DWCP_TIMEOUT' });
  const asked = puppet.ask({ token: 3 });
  for (const index of [0, 1, 2]) {
    const { reply, resolve, token } = await call(index);
    reply({ message: `${token}` });
    resolve('');
  }
  assert.equal((await asked).message, '3');
});

test("a handler's promise that resolves or rejects after its actor has crashed does not affect the restarted actor", async (context) => {
  const { puppet, calls, call, rest, exceptions } = startPuppet(context);
  for (const index of [0, 1]) {
    const asks = [puppet.ask({}), puppet.ask({})].map((ask) => assert.rejects(ask, CRASHED));
    const { setTimer, signal } = await call(index);
    assert.equal(signal.aborted, false);
    setTimer('invalid', Number.NaN, {});
    assert.equal(signal.aborted, true);
    await Promise.all(asks);
  }
  puppet.tell({});
  puppet.tell({});
  const alive = await call(2);
  calls[0]?.resolve('stale');
  calls[1]?.reject(new Error('stale'));
  await rest();
  assert.deepEqual([calls.length, exceptions.length, alive.state], [3, 2, 'initial']);
  alive.resolve('fresh');
  assert.equal((await call(3)).state, 'fresh');
});

test("stopping aborts an actor's signal, and a later rejection of its handler is not reported as a crash", async (context) => {
  const { puppet, call, actors, exceptions } = startPuppet(context);
  puppet.tell({});
  const { signal, reject } = await call(0);
  actors.stop();
  assert.equal(signal.aborted, true);
  reject(new Error('interrupted'));
  await new Promise(setImmediate);
  assert.deepEqual(exceptions, []);
});

test("an exception in an actor's abort listener is reported, and the other listeners still run", async (context) => {
  const { puppet, call, exceptions } = startPuppet(context);
  puppet.tell({});
  const { signal, reject } = await call(0);
  const throwing = (message: string) => () => assert.fail(message);
  const removed = throwing('removed');
  signal.addEventListener('abort', removed);
  signal.removeEventListener('abort', removed);
  signal.addEventListener('abort', throwing('function'));
  signal.addEventListener('abort', { handleEvent: throwing('object') });
  signal.onabort = throwing('property');
  signal.addEventListener('abort', async () => assert.fail('promise'));
  reject(new Error('crash'));
  await until(() => exceptions.length >= 5);
  assert.deepEqual(
    exceptions.map(({ cause }) => (cause as Error).message),
    ['crash', 'function', 'object', 'property', 'promise'],
  );
});

test('an async actor that keeps sending to itself does not starve timers', async (context) => {
  const spinner = defineActor({
    ...TYPES,
    name: 'spinner',
    initialState: ({ send }) => send('a', {}),
    behavior: async (_state, _message, { send }) => send('a', {}),
  });
  const { actor } = startHost(context, [spinner]);
  await assert.rejects(actor(spinner).ask({}, { timeoutMs: 20 }), { code: 'ERR_DWCP_TIMEOUT' });
});
