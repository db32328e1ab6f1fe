import assert from 'node:assert/strict';
import { test } from 'node:test';
import { calmPlan, checkers, type Scenario, simulate } from '../../sim/index.ts';

/** Stands for any handler: the type checker does not stop a plain JavaScript caller either. */
const waits = (async () => {
  await null;
}) as () => never;

const crash = { kind: 'crash', host: 0, atUs: 10, forUs: 10 } as const;
const plan = { ...calmPlan, faults: [{ ...crash, aimed: true }] };
const to = (): string => 'host-0/server';

const handlers: Readonly<Record<string, Partial<Scenario>>> = {
  boot: { boot: waits },
  'boot after a crash': { boot: (host) => host.incarnation > 1 && waits() },
  'host.on': {
    boot: (host) => {
      host.on('server', waits);
      host.send(to(), 'hello');
    },
  },
  'host.after': { boot: (host) => void host.after(1, 'later', waits) },
  'a timer': { boot: (host) => void host.clock.setTimer(host.clock.nowUs() + 1, waits) },
  'a completion of the disk': { boot: (host) => host.disk.syncDir(waits) },
  'a crash listener': { boot: (host) => host.whenCrashed(waits) },
  'a call whose promise is dropped': { boot: () => void waits() },
  vary: { vary: waits },
  focus: { focus: waits },
  'clients.next': { clients: { next: waits, to } },
  'clients.perform': { clients: { next: () => null, perform: waits } },
  'an invariant': { checkers: [checkers.invariant('rule', waits)] },
  'an audit': { checkers: [{ name: 'rule', audit: waits }] },
  progressed: { progressed: waits },
  unrecoverable: { progressed: () => false, unrecoverable: waits },
  finalState: { finalState: waits },
};

function violationOf(change: Partial<Scenario>) {
  const scenario = { name: 'waiting', hosts: 1, boot: () => {}, ...change };
  return simulate(scenario, { seed: 1, plan, timing: { chaosUs: 1_000_000 } }).violation;
}

for (const [name, change] of Object.entries(handlers)) {
  test(`simulate fails a run with async code in ${name}`, () => {
    const violation = violationOf(change);
    assert.equal(violation?.checker, 'async');
    assert.match(violation.message, /async-handlers\.test\.[jt]s:\d+.*simulateCluster/);
  });
}

test('an async handler that never awaits runs normally and does not fail the simulation', () => {
  let receivedCount = 0;
  const boot: Scenario['boot'] = async (host) => {
    host.on('server', async () => {
      receivedCount += 1;
      if (receivedCount < 2_500) host.send(to(), 'again');
    });
    host.send(to(), 'hello');
  };
  assert.equal(simulate({ name: 'eager', hosts: 1, boot }, { seed: 1, plan: calmPlan }).ok, true);
  assert.equal(receivedCount, 2_500);
});

test('a scenario callback that returns a promise instead of its result fails the simulation', () => {
  const progressed = (async () => false) as () => never;
  assert.equal(violationOf({ progressed })?.checker, 'async');
});

test('a rejected promise created by a scenario callback fails the simulation', async () => {
  const rejected: Promise<void>[] = [];
  const boot = () => void rejected.push(Promise.reject(new Error('lost')));
  assert.equal(violationOf({ boot })?.checker, 'async');
  await Promise.allSettled(rejected);
});

test('promises used outside a simulation run do not fail the run', async () => {
  await waits();
  assert.equal(violationOf({}), null);
});
