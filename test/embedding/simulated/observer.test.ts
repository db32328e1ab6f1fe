/** The test's own code in `simulateCluster`, and what a run says about its coverage. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { type ClusterOptions, calmPlan, simulateCluster } from '../../../sim/index.ts';
import type { DwcpNode } from '../../../src/api/node.ts';
import { boom, planOf } from './agents.ts';

const timing = { setUpUs: 1_000_000, chaosUs: 1_000_000, progressUs: 3_000_000 };

function run<Fakes = void>(more: Partial<ClusterOptions<Fakes>>) {
  return simulateCluster<Fakes>({
    hosts: 1,
    seed: 1,
    plan: calmPlan,
    timing,
    agent: () => {},
    ...more,
  });
}

test('fakes from setUp survive a host crash, and are created again for each run', async () => {
  const scenario: Partial<ClusterOptions<string[]>> = {
    plan: planOf({ kind: 'crash', host: 0, atUs: 100_000, forUs: 1_000 }),
    setUp: () => [],
    actors: (host, steps) => {
      steps.push(`actors of ${host}`);
      return [];
    },
    agent: (_, { fakes }) => fakes.push('agent'),
    settled: (_, steps) => steps.join() === 'actors of host-0,agent,actors of host-0,agent',
  };
  assert.deepEqual(
    [(await run(scenario)).violation, (await run(scenario)).violation],
    [null, null],
  );
});

test('the invariant callback detects a violation that lasts one millisecond', async () => {
  for (const rule of [
    (isBroken: boolean) => !isBroken,
    (isBroken: boolean) => isBroken && boom(),
  ]) {
    const { violation } = await run({
      setUp: () => ({ isBroken: false }),
      agent: async (_, { fakes }) => {
        await sleep(123);
        fakes.isBroken = true;
        await sleep(1);
        fakes.isBroken = false;
      },
      invariant: (_, { isBroken }) => !isBroken || rule(isBroken),
    });
    assert.deepEqual([violation?.checker, violation?.atUs], ['invariant', 1_123_000]);
  }
});

test('an invariant fails the run if it returns a text, an object, a function, or a thenable that rejects', async () => {
  // biome-ignore lint/suspicious/noThenProperty: query builders return such objects.
  const thenable = { then: (_: unknown, reject: (error: Error) => void) => reject(new Error()) };
  for (const answer of ['two primaries', { ok: false }, () => false, thenable]) {
    assert.equal((await run({ invariant: () => answer })).violation?.checker, 'invariant');
  }
});

test('an async invariant keeps being checked after the node that it queries crashes', async () => {
  const { violation } = await run({
    plan: planOf(
      { kind: 'disk-stall', host: 0, atUs: 0, forUs: 400_000 },
      { kind: 'crash', host: 0, atUs: 300_000, forUs: 1_000 },
    ),
    agent: async (node) => {
      await sleep(600);
      await node.documents('flags', { parse: Boolean }).put('broken', true);
      await sleep(500);
    },
    invariant: async ([node]) =>
      !(await node?.documents('flags', { parse: Boolean }).get('broken')),
  });
  assert.equal(violation?.checker, 'invariant');
});

test('the operator callback can kill a host together with its VM, and restart hosts', async () => {
  const seen: unknown[] = [];
  const { violation } = await run({
    hosts: 3,
    guests: { 'host-0': ['x'], 'host-1': ['y'] },
    timing: { chaosUs: 1 },
    operator: async (cluster) => {
      const vms = () => cluster.nodes().map((node) => node.guests().map(({ name }) => name));
      cluster.kill('host-0');
      await sleep(2_000);
      seen.push(vms());
      await cluster.restart('host-0');
      await cluster.restart('host-1');
      await sleep(2_000);
      seen.push(vms());
    },
  });
  assert.equal(violation, null);
  assert.deepEqual(seen, [
    [['y'], []],
    [[], ['y'], []],
  ]);
});

test("a run warns of an agent's handler that the test calls, if that outlives its host", async () => {
  const put = (node: DwcpNode) => node.documents('any', { parse: Number }).put('a', 1);
  const warningsOf = async (caller: 'handler' | 'test', putAtMs: number, killAtMs: number) => {
    const { violation, warnings } = await run<{ handle?: () => Promise<unknown> }>({
      setUp: () => ({}),
      agent: (node, { fakes }) => {
        fakes.handle = () => put(node);
      },
      operator: async (cluster, fakes) => {
        await sleep(100);
        const node = caller === 'test' ? cluster.nodes()[0] : undefined;
        const call = sleep(putAtMs).then(() => (node ? put(node) : fakes.handle?.()));
        await Promise.allSettled([call, sleep(killAtMs).then(() => cluster.kill('host-0'))]);
        await cluster.restart('host-0');
      },
    });
    assert.equal(violation, null);
    return warnings.join();
  };
  assert.match(await warningsOf('handler', 200, 100), /outlived a crash/);
  assert.match(await warningsOf('handler', 100, 100), /outlived a crash/);
  assert.equal(await warningsOf('handler', 100, 200), '');
  assert.equal(await warningsOf('test', 200, 100), '');
});

test('no two nodes report a migrating VM as running at the same time', async () => {
  const runners = (nodes: readonly DwcpNode[]) =>
    nodes.filter((node) => node.guests().some(({ state }) => state === 'running'));
  const { violation } = await run({
    hosts: 3,
    guests: { 'host-0': ['x'] },
    timing: { chaosUs: 1 },
    operator: async (cluster) => {
      await sleep(500);
      for (const to of ['host-1', 'host-2', 'host-0', 'host-1'])
        await runners(cluster.nodes())[0]?.migrate('x', { to }).done;
    },
    invariant: (nodes) => runners(nodes).length <= 1,
    settled: (nodes) => runners(nodes)[0]?.id === 'host-1',
  });
  assert.equal(violation, null);
});

const FAILING: readonly [string, Partial<ClusterOptions<unknown>>, string, RegExp][] = [
  [
    'the operator callback throws after a delay',
    { operator: () => sleep(20_000).then(boom) },
    'operator',
    /boom/,
  ],
  [
    'the operator callback names an unknown host',
    { operator: (it) => it.kill('b') },
    'operator',
    /cannot be "b"/,
  ],
  [
    'the operator callback never returns',
    { operator: () => new Promise(() => {}) },
    'operator',
    /signal/,
  ],
  ['setUp throws', { setUp: boom }, 'set-up', /boom/],
  ['setUp is async', { setUp: async () => {} }, 'set-up', /must be synchronous/],
  [
    'a timer throws after the agent has returned',
    { agent: () => setInterval(boom, 2_000) },
    'uncaught',
    /boom/,
  ],
  [
    'a timer that fires once a minute throws',
    { agent: () => setInterval(boom, 60_000) },
    'uncaught',
    /boom/,
  ],
  [
    'a timer that is set late in the run throws',
    { agent: () => sleep(3_000).then(() => setInterval(boom, 3_000)) },
    'uncaught',
    /boom/,
  ],
];

for (const [what, options, checker, message] of FAILING) {
  test(`a run fails if ${what}`, async () => {
    const { violation } = await run(options);
    assert.equal(violation?.checker, checker, violation?.message);
    assert.match(violation.message, message);
  });
}

test("an unref'd timer does not keep a run going", async () => {
  assert.equal((await run({ agent: () => setInterval(boom, 2_000).unref() })).violation, null);
});

const UNTESTED: readonly [Partial<ClusterOptions<unknown>>, RegExp][] = [
  [{ agent: () => setInterval(boom, 60_000), settled: () => true }, /timer never fired/],
  [{ plan: planOf({ kind: 'pause', host: 7, atUs: 0, forUs: 1 }) }, /names a host/],
  [
    {
      plan: planOf({
        kind: 'partition',
        side: ['host-0' as never],
        oneWay: false,
        atUs: 0,
        forUs: 1,
      }),
    },
    /write 1 for host-1/,
  ],
  [{ plan: planOf({ kind: 'pause', host: 0, atUs: 9_000_000, forUs: 1 }) }, /no fault happened/],
  [{ invariant: () => new Promise(() => {}) }, /never got an answer/],
  [
    {
      setUp: () => ({ checks: 0 }),
      invariant: (_, fakes) =>
        (fakes as { checks: number }).checks++ === 0 || new Promise(() => {}),
    },
    /waited for one answer/,
  ],
];

test('a passing run warns about what it did not test, and emits each warning once per process', async ({
  mock,
}) => {
  const warn = mock.method(process, 'emitWarning', () => {});
  assert.deepEqual((await run({})).warnings, []);
  for (const [options, warning] of [...UNTESTED, ...UNTESTED]) {
    const { ok, warnings } = await run(options);
    assert.ok(ok);
    assert.match(warnings.join(), warning);
  }
  assert.equal(warn.mock.callCount(), UNTESTED.length);
});
