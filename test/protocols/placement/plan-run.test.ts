import assert from 'node:assert/strict';
import { test } from 'node:test';
import { describeMigrationChange } from '../../../src/cli/plan-display.ts';
import { PlanRun } from '../../../src/protocols/placement/plans/plan-run.ts';
import { cluster, host, migrationFacts, planned, vm } from './scene.ts';

const EMPTY_A = { type: 'evacuate', subject: 'a' } as const;

test('a link runs one long migration at a time, and each is checked again before it starts', () => {
  const vms = [vm('v1', 1), vm('v2', 2), vm('v3', 2)];
  const before = cluster([host('a', 9, { vms }), host('b', 3), host('c', 2)]);
  const run = PlanRun.begin(planned(before, EMPTY_A), 'ann');
  const orders = run.step({ type: 'beat', nowUs: 0, cluster: before });
  assert.deepEqual(
    orders.map((order) => `${order.vm} ${order.to}`),
    ['v2 b', 'v3 c'],
  );
  run.step({ type: 'report', vm: 'v2', report: { type: 'moved' } });
  run.step({ type: 'report', vm: 'v3', report: { type: 'moved' } });
  const somebodyElse = host('b', 3, { vms: [vm('v2', 2), vm('x', 1)] });
  const now = cluster([host('a', 9, { vms: [vm('v1', 1)] }), somebodyElse, host('c', 2)]);
  assert.deepEqual(run.step({ type: 'beat', nowUs: 1, cluster: now }), []);
  run.step({ type: 'beat', nowUs: 2_000_000, cluster: now });
  assert.equal(run.plan.state, 'ended');
  const last = run.plan.moves.find((migration) => migration.vm === 'v1');
  const why = '"v1" can no longer migrate to "b": the VM needs 1.0 GiB, and 0 B are free';
  assert.equal(last?.problem?.message, why);
});

test('the next migration takes the link once the last one is finishing, within the limit of the host', () => {
  const vms = [vm('v1', 1), vm('v2', 1), vm('v3', 1)];
  const before = cluster([host('a', 9, { vms, movesMax: 2 }), host('b', 9)]);
  const run = PlanRun.begin(planned(before, EMPTY_A), 'ann');
  const beat = () => run.step({ type: 'beat', nowUs: 0, cluster: before }).map((order) => order.vm);
  const finish = (name: string) =>
    run.step({ type: 'report', vm: name, report: { type: 'moving', isFinishing: true } });
  assert.deepEqual(beat(), ['v1']);
  finish('v1');
  assert.deepEqual(beat(), ['v1', 'v2']);
  finish('v2');
  assert.deepEqual(beat(), ['v1', 'v2']);
  run.step({ type: 'report', vm: 'v1', report: { type: 'moved' } });
  assert.deepEqual(beat(), ['v2', 'v3']);
});

test('migrations from an unresponsive source fail with that reason, unless the VM has arrived', () => {
  const vms = [vm('v1', 1), vm('v2', 1)];
  const before = cluster([host('a', 9, { vms }), host('b', 3)]);
  const run = PlanRun.begin(planned(before, EMPTY_A), 'ann');
  const gone = { ...cluster([host('b', 3, { vms: [vm('v2', 1)] })]), unresponsiveHosts: ['a'] };
  run.step({ type: 'beat', nowUs: 0, cluster: gone });
  assert.equal(run.plan.state, 'running');
  run.step({ type: 'beat', nowUs: 60_000_000, cluster: gone });
  assert.equal(run.plan.state, 'ended');
  assert.deepEqual(
    run.plan.moves.map((migration) => [migration.vm, migration.problem?.code ?? migration.state]),
    [
      ['v1', 'ERR_DWCP_PEER_UNREACHABLE'],
      ['v2', 'moved'],
    ],
  );
});

test('a source that falls silent after the switchover gets time to report its verification', () => {
  const vms = [vm('v1', 1)];
  const before = cluster([host('a', 9, { vms }), host('b', 3)]);
  const run = PlanRun.begin(planned(before, EMPTY_A), 'ann');
  run.step({ type: 'beat', nowUs: 0, cluster: before });
  const silent = { ...cluster([host('b', 3, { vms })]), unresponsiveHosts: ['a'] };
  run.step({ type: 'beat', nowUs: 1, cluster: silent });
  assert.equal(run.plan.moves[0]?.state, 'moving');
  run.step({ type: 'beat', nowUs: 15_000_001, cluster: silent });
  assert.equal(run.plan.moves[0]?.state, 'moved');
  assert.match(run.plan.moves[0]?.problem?.message ?? '', /whether "v1" arrived unchanged/);
});

test("a plan waits only a limited time for a VM's previous migration to finish before migrating the VM again", () => {
  const open = migrationFacts('v1', 'c', 'a');
  const hosts = [host('a', 9, { vms: [vm('v1', 1)] }), host('b', 3)];
  const run = PlanRun.begin(planned(cluster(hosts), EMPTY_A), 'ann');
  const stuck = { ...cluster([...hosts, host('c', 0, { moves: [open] })]), ownerOf: () => 'a' };
  assert.equal(run.step({ type: 'beat', nowUs: 0, cluster: stuck }).length, 0);
  assert.equal(run.step({ type: 'beat', nowUs: 60_000_000, cluster: stuck }).length, 1);
});

test('a stale VM process on a fenced host does not count as a completed migration', () => {
  const vms = [vm('v1', 1)];
  const before = cluster([host('b', 9, { vms }), host('c', 3)]);
  const returned = host('a', 1, { vms });
  for (const hosts of [[returned, ...before.hosts], [returned]]) {
    const run = PlanRun.begin(planned(before, { type: 'evacuate', subject: 'b' }), 'ann');
    run.step({ type: 'beat', nowUs: 0, cluster: { ...cluster(hosts), ownerOf: () => 'b' } });
    assert.notEqual(run.plan.moves[0]?.state, 'moved');
  }
});

test('an order that failed with a transient error is retried under a new order number', () => {
  const before = cluster([host('a', 9, { vms: [vm('v1', 1)] }), host('b', 3)]);
  const run = PlanRun.begin(planned(before, EMPTY_A), 'ann');
  const retriesAt = (nowUs: number) =>
    run.step({ type: 'beat', nowUs, cluster: before })[0]?.retries;
  assert.equal(retriesAt(0), 0);
  const problem = { code: 'ERR_DWCP_TIMEOUT', message: 'no answer', hint: null };
  run.step({ type: 'report', vm: 'v1', report: { type: 'failed', problem } });
  assert.equal(retriesAt(2_000_000), 1);
});

test('an order to a busy source is retried, and a stopped plan starts no more migrations', () => {
  const vms = [vm('v1', 1), vm('v2', 1)];
  const before = cluster([host('a', 9, { vms }), host('b', 3)]);
  const run = PlanRun.begin(planned(before, EMPTY_A), 'ann');
  const beat = () => run.step({ type: 'beat', nowUs: 0, cluster: before }).map((order) => order.vm);
  assert.deepEqual(beat(), ['v1']);
  run.step({ type: 'report', vm: 'v1', report: { type: 'busy' } });
  assert.deepEqual(beat(), ['v1']);
  run.step({ type: 'stop' });
  assert.deepEqual(
    run.plan.moves.map(({ state }) => state),
    ['moving', 'stopped'],
  );
  run.step({ type: 'report', vm: 'v1', report: { type: 'moved' } });
  assert.equal(run.plan.state, 'ended');
});

test('a plan resumes where it left off after its agent restarts', () => {
  const vms = [vm('v1', 1), vm('v2', 1)];
  const before = cluster([host('a', 9, { vms }), host('b', 3)]);
  const first = PlanRun.begin(planned(before, EMPTY_A), 'ann');
  first.step({ type: 'beat', nowUs: 0, cluster: before });
  const second = new PlanRun(first.plan);
  // It is unknown whether the order arrived, so the same order is sent again, and no other.
  const orders = second.step({ type: 'beat', nowUs: 9, cluster: before });
  assert.deepEqual(
    orders.map((order) => order.vm),
    ['v1'],
  );
});

test('a migration to a host that died is withdrawn and redirected to another host', () => {
  const [a, c] = [host('a', 9, { vms: [vm('v1', 1)] }), host('c', 9)];
  const before = cluster([a, host('b', 9), c]);
  const run = PlanRun.begin(planned(before, EMPTY_A), 'ann');
  run.step({ type: 'beat', nowUs: 0, cluster: before });
  const beat = (seconds: number): string =>
    run
      .step({ type: 'beat', nowUs: seconds * 1e6, cluster: cluster([a, c]) })
      .map(({ to, isWithdrawn }) => (isWithdrawn ? `not ${to}` : to))
      .join();
  assert.deepEqual([1, 15, 16].map(beat), ['b', 'b', 'not b']);
  const problem = { code: 'ERR_DWCP_PEER_UNREACHABLE', message: 'gone', hint: null };
  run.step({ type: 'report', vm: 'v1', report: { type: 'failed', problem } });
  assert.deepEqual([18, 19].map(beat), ['', 'c']);
  const cancelled = { ...problem, code: 'ERR_DWCP_CANCELLED' };
  run.step({ type: 'report', vm: 'v1', report: { type: 'failed', problem: cancelled } });
  assert.equal(run.plan.state, 'ended', 'what an operator cancelled is not tried again');
});

test('a replica VM does not start migrating to a host that another replica is migrating to', () => {
  const apart = { ties: [{ type: 'apart', group: 'web', zone: 'host', count: 1 }] } as const;
  const hosts = [host('a', 9, { vms: [vm('w1', 1)] }), host('b', 9)];
  const c = host('c', 9, { vms: [vm('w2', 1)] });
  const before = cluster([...hosts, c], { w1: apart, w2: apart });
  const run = PlanRun.begin(planned(before, EMPTY_A), 'ann');
  const now = { ...before, hosts: [...hosts, { ...c, moves: [migrationFacts('w2', 'c', 'b')] }] };
  assert.equal(run.step({ type: 'beat', nowUs: 0, cluster: now }).length, 0);
  assert.equal(run.step({ type: 'beat', nowUs: 1, cluster: before }).length, 1);
});

test('a VM refused by its destination gets another host, although its source still reports the migration', () => {
  const others = [host('b', 9), host('c', 9)];
  const idle = cluster([host('a', 9, { vms: [vm('v1', 1)] }), ...others]);
  const held = 'the VM is in migration m';
  const stale = cluster([host('a', 9, { vms: [{ ...vm('v1', 1), held }] }), ...others]);
  const run = PlanRun.begin(planned(idle, EMPTY_A), 'ann');
  const [first] = run.step({ type: 'beat', nowUs: 0, cluster: idle });
  const problem = { code: 'ERR_DWCP_INCOMPATIBLE', message: 'no', hint: null };
  run.step({ type: 'report', vm: 'v1', report: { type: 'failed', problem } });
  const orders = [stale, idle, idle].flatMap((now, beat) =>
    run.step({ type: 'beat', nowUs: (beat + 1) * 250_000, cluster: now }),
  );
  assert.deepEqual([first, ...orders].map((order) => order?.to).sort(), ['b', 'c']);
});

test('when a VM is redirected after a refusal, the error names the host that refused, not the new destination', () => {
  const idle = cluster([host('a', 9, { vms: [vm('v1', 1)] }), host('b', 9), host('c', 9)]);
  const run = PlanRun.begin(planned(idle, EMPTY_A), 'ann');
  run.step({ type: 'beat', nowUs: 0, cluster: idle });
  const [before] = run.plan.moves;
  const problem = { code: 'ERR_DWCP_NOT_MOUNTED', message: '/vms is not mounted', hint: null };
  run.step({ type: 'report', vm: 'v1', report: { type: 'failed', problem } });
  run.step({ type: 'beat', nowUs: 250_000, cluster: idle });
  assert.deepEqual(
    describeMigrationChange(before, run.plan.moves[0] ?? assert.fail())?.split('\n'),
    ['ERR_DWCP_NOT_MOUNTED: "v1" cannot migrate to "b": /vms is not mounted', 'v1 a -> c waiting'],
  );
});
