/** Timers and clocks in the embedder's code belong to its simulated host. */
import assert from 'node:assert/strict';
import { AsyncLocalStorage } from 'node:async_hooks';
import { once } from 'node:events';
import { Readable, Writable } from 'node:stream';
import { pipeline } from 'node:stream/promises';
import { test } from 'node:test';
import timers from 'node:timers/promises';
import { promisify } from 'node:util';
import { first, firstValueFrom, interval, skip } from 'rxjs';
import { defineActor } from '../../../src/index.ts';
import { until } from '../../util/until.ts';
import { type Agent, planOf, runToEnd, violationOf } from './agents.ts';

const WAITS: Readonly<Record<string, () => Promise<unknown>>> = {
  setTimeout: () => new Promise((resolve) => setTimeout(resolve, 300)),
  'a promisified setTimeout': () => promisify(setTimeout)(300),
  'node:timers/promises': () => timers.setTimeout(300),
  'scheduler.wait': () => timers.scheduler.wait(300),
  'AbortSignal.timeout': () => once(AbortSignal.timeout(300), 'abort'),
  'an interval of rxjs': () => firstValueFrom(interval(100).pipe(skip(2))),
  'an aborted wait': () =>
    assert.rejects(timers.setTimeout(900, null, { signal: AbortSignal.timeout(300) }), {
      name: 'AbortError',
    }),
  'a refreshed timer': () =>
    new Promise((resolve) => {
      const timer = setTimeout(resolve, 200).unref();
      setTimeout(() => timer.refresh(), 100);
    }),
  'a Node stream': () => {
    const write = (_chunk: unknown, _encoding: unknown, done: () => void) =>
      void setTimeout(done, 100);
    return pipeline(Readable.from(['a', 'b', 'c']), new Writable({ write }));
  },
};

function clocksMs(): number[] {
  const [seconds, nanoseconds] = process.hrtime();
  const hrtimes = [seconds * 1e3 + nanoseconds / 1e6, Number(process.hrtime.bigint()) / 1e6];
  return [
    Date.now(),
    Date.parse(new Date().toISOString()),
    performance.now(),
    process.uptime() * 1e3,
    ...hrtimes,
  ];
}

test('every kind of timer advances every simulated clock by exactly its delay', () =>
  runToEnd(async () => {
    for (const [name, wait] of Object.entries(WAITS)) {
      const before = clocksMs();
      await wait();
      const elapsed = clocksMs().map((ms, index) => Math.round(ms - (before[index] ?? 0)));
      assert.deepEqual(new Set(elapsed), new Set([300]), name);
    }
  }));

test('callbacks run in the same order as in Node, and cleared timers never run', () =>
  runToEnd(async (_, { sleep }) => {
    const order: string[] = [];
    const record = (what: string): void => void order.push(what);
    const ticking = setInterval(() => order.push('interval') === 6 && clearInterval(ticking), 2);
    setTimeout(record, 0, 'timeout');
    setImmediate(record, 'immediate');
    queueMicrotask(() => record('microtask'));
    process.nextTick(record, 'tick');
    clearTimeout(setTimeout(record, 1, 'cleared'));
    clearTimeout(Number(setTimeout(record, 1, 'cleared by number')));
    clearImmediate(setImmediate(record, 'cleared immediate'));
    await sleep(20);
    assert.deepEqual(order, ['tick', 'microtask', 'immediate', 'timeout', 'interval', 'interval']);
  }));

test("the until helper and a program's own AsyncLocalStorage work in a simulation", () =>
  runToEnd(async () => {
    const storage = new AsyncLocalStorage<string>();
    let seen: string | undefined;
    storage.run(
      'mine',
      setTimeout,
      () => {
        seen = storage.getStore();
      },
      1_000,
    );
    assert.equal(await until(() => seen), 'mine');
    await assert.rejects(
      until(() => false, 'nothing', { withinMs: 50 }),
      /in vain/,
    );
  }));

/** Notes the time every 100 ms, from a timer that a subscriber, an actor and the agent have set. */
async function ticksUnder(fault: Parameters<typeof planOf>[0]): Promise<Map<string, number[]>> {
  const ticks = new Map<string, number[]>();
  let startMs = 0;
  const tick = (who: string): void => {
    const times: number[] = [];
    ticks.set(`${who} ${ticks.size < 3 ? 'before' : 'after'}`, times);
    setInterval(() => times.push(Math.round((Date.now() - startMs) / 100)), 100);
  };
  const ticker = defineActor({
    name: 'ticker',
    message: { encode: () => ({ finish: () => new Uint8Array() }), decode: () => ({}) },
    initialState: () => null,
    behavior: () => void tick('actor'),
  });
  const agent: Agent = (node) => {
    startMs ||= Date.now();
    tick('agent');
    node.events$.pipe(first()).subscribe(() => tick('subscriber'));
    node.reloadIdentity();
    node.actor(ticker).tell({});
  };
  assert.equal(await violationOf(agent, { plan: planOf(fault), actors: [ticker] }), null);
  return ticks;
}

const OUTAGE = { host: 0, atUs: 250_000, forUs: 450_000 };

test('a crash cancels all timers of its host, and the agent starts again', async () => {
  const ticks = await ticksUnder({ kind: 'crash', ...OUTAGE });
  for (const who of ['agent', 'subscriber', 'actor']) {
    assert.deepEqual(ticks.get(`${who} before`), [1, 2], who);
    assert.equal(ticks.get(`${who} after`)?.[0], 8, who);
  }
});

test('no timer fires on a paused host', async () => {
  const ticks = await ticksUnder({ kind: 'pause', ...OUTAGE });
  assert.equal(ticks.size, 3);
  for (const [who, times] of ticks) assert.deepEqual(times.slice(0, 4), [1, 2, 7, 8], who);
});

test("a crashed host's pending call never settles", async () => {
  const outcomes: string[] = [];
  const agent: Agent = async (node) => {
    if (node.id !== 'host-0' || outcomes.length > 0) return;
    outcomes.push('asked');
    const { done } = node.migrate('x', { to: 'host-1', hold: true, timeoutMs: 500 });
    await done.finally(() => outcomes.push('settled'));
  };
  const more = {
    hosts: 3,
    guests: { 'host-0': ['x'] },
    plan: planOf({ kind: 'crash', ...OUTAGE }),
    timing: {},
  };
  assert.equal(await violationOf(agent, more), null);
  assert.deepEqual(outcomes, ['asked']);
});

test('a wall clock jump changes Date.now, but not performance.now', () =>
  runToEnd(
    async (_, { sleep }) => {
      const [wallMs, monotonicMs] = [Date.now(), performance.now()];
      await sleep(500);
      assert.deepEqual([Date.now() - wallMs, performance.now() - monotonicMs], [60_500, 500]);
    },
    { plan: planOf({ kind: 'clock', ...OUTAGE, driftPpm: 0, jumpUs: 60_000_000 }), timing: {} },
  ));

test('timers and clocks outside a simulation run stay real', async () => {
  const realTimer = timers.setTimeout(1, 'fired');
  await runToEnd((_, { sleep }) => sleep(1_000));
  assert.equal(await realTimer, 'fired');
  assert.ok(Date.now() > Date.UTC(2025, 0));
});
