import assert from 'node:assert/strict';
import { test } from 'node:test';
import { plannedMigrationsMax } from '../../../src/actors/placement/own-facts.ts';
import { describePlan } from '../../../src/cli/plan-display.ts';
import type { PlanGoal } from '../../../src/ports/placement.ts';
import type { Cluster } from '../../../src/protocols/placement/cluster.ts';
import { PlanRun } from '../../../src/protocols/placement/plans/plan-run.ts';
import { fairShares, sum } from '../../../src/protocols/placement/schedule/fair-shares.ts';
import { seededRandomStream } from '../../../src/util/seeded-stream.ts';
import { fc } from '../../util/fast-check.ts';
import { cluster, GIB, host, link, migrationFacts, planned, vm, ways } from './scene.ts';

const EMPTY_A = { type: 'evacuate', subject: 'a' } as const;
const TARGETS = [host('b', 999), host('c', 999)];

function firstOrders(group: Cluster): readonly string[] {
  const run = PlanRun.begin(planned(group, EMPTY_A), 'ann');
  const orders = run.step({ type: 'beat', nowUs: 0, cluster: group });
  return orders.map((order) => `${order.vm} ${(order.maxBandwidth / GIB).toFixed(2)}`);
}

test('bandwidth shares use the full capacity, respect floors and caps, and are weighted max-min fair', () => {
  const claim = fc
    .tuple(fc.constantFrom(1, 2, 4), fc.nat(20), fc.nat(60))
    .map(([weight, floor, more]) => ({ weight, floor, cap: floor + more }));
  const property = fc.property(fc.array(claim, { maxLength: 5 }), (claims) => {
    const shares = fairShares(100, claims);
    assert.ok(Math.abs(sum(shares) - Math.min(100, sum(claims.map(({ cap }) => cap)))) < 1e-6);
    const all = claims.map((each, at) => ({ ...each, share: shares[at] ?? 0 }));
    assert.ok(all.every(({ share, floor, cap }) => share >= floor && share <= cap));
    for (const taker of all.filter(({ share, cap }) => share < cap)) {
      for (const giver of all.filter(({ share, floor }) => share > floor)) {
        assert.ok(giver.share / giver.weight <= taker.share / taker.weight + 1e-6);
      }
    }
  });
  fc.assert(property, { seed: 18, numRuns: 500 });
});

test('a plan reports before it starts which VM will miss the deadline, and by how much', () => {
  const vms = [vm('v7', 12), vm('v1', 1), vm('v2', 1)];
  const group = cluster([host('a', 99, { vms, links: [link('b', 1 / 60)] }), host('b', 99)]);
  const plan = planned(group, { ...EMPTY_A, withinMs: 600_000 });
  assert.deepEqual(ways(plan), ['v1 a>b', 'v2 a>b', 'v7 a>b']);
  const lines = describePlan(plan, new Date(2027, 2, 1, 17, 50)).split('\n');
  assert.deepEqual(
    lines.filter((line) => line.includes('miss')),
    ['v7 will miss 18:00 by 4 min'],
  );
});

test('no duration is estimated for an unmeasured link', () => {
  const group = cluster([host('a', 9, { vms: [vm('v1', 2)] }), host('b', 9)]);
  const goal = { ...EMPTY_A, withinMs: 9_000 };
  assert.equal(planned(group, goal).moves[0]?.estimate?.lateMs, null);
  const assumed = planned(group, { ...goal, assumedBytesPerSec: GIB }).moves[0]?.estimate;
  assert.deepEqual([assumed?.endMs, assumed?.lateMs], [2_200, 0]);
});

test("measurements from a VM's last migration are used to estimate its next one, from another host", () => {
  const profile = { filledBytes: GIB, codecGain: 2, dirtyBytesPerSec: 0, hotBytes: 0, fixedMs: 50 };
  const before = host('b', 9, {
    moves: [{ ...migrationFacts('v1', 'b', 'a'), state: 'moved', profile }],
  });
  const group = cluster([host('a', 9, { vms: [vm('v1', 4)], links: [link('b', 1)] }), before]);
  assert.equal(planned(group, EMPTY_A).moves[0]?.estimate?.endMs, 550);
});

test('only enough migrations run to fill an uplink; each gets its minimum rate, and the rest is shared by priority', () => {
  const group = (linkGib: number, dirtyGib: number): Cluster => {
    const vms = ['v1', 'v2'].map((name) => vm(name, 8, { dirtyBytesPerSec: dirtyGib * GIB }));
    const links = [link('b', linkGib), link('c', linkGib)];
    const source = host('a', 99, { vms, links, uplinkBytesPerSec: GIB });
    return cluster([source, ...TARGETS], { v2: { priority: 'urgent' } });
  };
  assert.deepEqual(firstOrders(group(0.8, 0)), ['v2 0.60', 'v1 0.30']);
  assert.deepEqual(firstOrders(group(0.8, 0.2)), ['v2 0.50', 'v1 0.40']);
  assert.deepEqual(firstOrders(group(0.8, 0.3)), ['v2 0.90']);
  assert.deepEqual(firstOrders(group(1, 0)), ['v2 0.90']);
});

test('migrations share a link that carries all of them in four seconds, unless more than memory may travel', () => {
  const vms = ['v1', 'v2', 'v3'].map((name) => vm(name, 1));
  const startedAtOnce = (linkGib: number, options: Partial<PlanGoal> = {}): number => {
    const group = cluster([host('a', 9, { vms, links: [link('b', linkGib)] }), host('b', 9)]);
    const run = PlanRun.begin(planned(group, { ...EMPTY_A, ...options }), 'ann');
    return run.step({ type: 'beat', nowUs: 0, cluster: group }).length;
  };
  assert.deepEqual(
    [0.45, 0.55, 1].map((linkGib) => startedAtOnce(linkGib)),
    [1, 2, 3],
  );
  assert.equal(startedAtOnce(2, { disks: 'auto' }), 1);
  assert.equal(startedAtOnce(2, { hold: true }), 1);
});

test('a plan runs no more migrations on a host than it has processors', () => {
  const vms = ['v1', 'v2', 'v3', 'v4'].map((name) => vm(name, 1));
  const startedAtOnce = (configured: number, processors: number): number => {
    const movesMax = plannedMigrationsMax(configured, processors);
    const group = cluster([host('a', 9, { vms, movesMax, links: [link('b', 2)] }), host('b', 9)]);
    const run = PlanRun.begin(planned(group, EMPTY_A), 'ann');
    return run.step({ type: 'beat', nowUs: 0, cluster: group }).length;
  };
  assert.deepEqual([startedAtOnce(4, 2), startedAtOnce(0, 2), startedAtOnce(3, 16)], [2, 2, 3]);
});

test('the estimates of migrations that share a link divide its rate', () => {
  const vms = [vm('v1', 1), vm('v2', 1)];
  const group = cluster([host('a', 9, { vms, links: [link('b', 2)] }), host('b', 9)]);
  const ends = planned(group, EMPTY_A).moves.map(({ estimate }) => estimate?.endMs);
  assert.deepEqual(ends, [1_200, 1_200]);
});

test('a plan does not use a link that a manually started migration is using', () => {
  const vms = [vm('v1', 1), vm('x', 1, { held: 'in a migration' })];
  const source = host('a', 9, { vms, moves: [migrationFacts('x', 'a', 'b')] });
  assert.deepEqual(firstOrders(cluster([source, host('b', 9)])), []);
  assert.deepEqual(firstOrders(cluster([{ ...source, moves: [] }, host('b', 9)])), ['v1 0.00']);
});

test('the schedules for 50 random clusters finish within 1.3 times the minimum that their links allow', () => {
  for (let seed = 1; seed <= 50; seed += 1) {
    const chance = seededRandomStream(seed);
    const vms = Array.from({ length: 10 }, (_, at) => vm(`v${at}`, 1 + chance.below(16)));
    const links = ['b', 'c'].map((peer) => link(peer, (1 + chance.below(10)) / 20));
    const { moves: migrations } = planned(
      cluster([host('a', 999, { vms, links }), ...TARGETS]),
      EMPTY_A,
    );
    const rate = sum(links.map(({ bytesPerSec }) => bytesPerSec));
    const boundMs = (sum(vms.map(({ memoryBytes }) => memoryBytes)) / rate) * 1000;
    const ratio =
      Math.max(...migrations.map(({ estimate }) => estimate?.endMs ?? Number.NaN)) / boundMs;
    assert.ok(ratio >= 1 && ratio <= 1.3, `seed ${seed}: ${ratio}`);
  }
});
