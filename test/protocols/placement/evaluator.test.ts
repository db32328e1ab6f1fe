/**
 * Compares the evaluator with naive definitions that recount everything, over all placements of
 * tiny clusters.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PlacementEvaluator } from '../../../src/protocols/placement/evaluator.ts';
import type {
  AffinityConstraint,
  PlacementModel,
} from '../../../src/protocols/placement/problem.ts';
import { fc } from '../../util/fast-check.ts';

const HOSTS = 4;
const RULES = ['allowed', 'room', 'apart', 'together', 'spread', 'near'] as const;

/** How often each rule is broken when the VMs are on `hosts`. */
function broken(problem: PlacementModel, hosts: readonly number[]): Record<string, number> {
  const { vms, resources, affinities } = problem;
  const count: Record<string, number> = Object.fromEntries(RULES.map((rule) => [rule, 0]));
  const add = (rule: string, by: number): void => {
    count[rule] = (count[rule] ?? 0) + by;
  };
  for (const [vm, { allowed }] of vms.entries()) {
    if (allowed !== null && allowed[hosts[vm] ?? 0] === 0) add('allowed', 1);
  }
  for (const [host, { capacity }] of problem.hosts.entries()) {
    for (const [resource, { isTransient }] of resources.entries()) {
      const there = vms.filter((vm, at) => hosts[at] === host || (isTransient && vm.host === host));
      const taken = there.reduce((sum, { needs }) => sum + (needs[resource] ?? 0), 0);
      if (taken > (capacity[resource] ?? 0)) add('room', 1);
    }
  }
  for (const tie of affinities) add(tie.type, brokenTie(tie, hosts));
  return count;
}

function brokenTie(tie: AffinityConstraint, hosts: readonly number[]): number {
  const zonesOf = (vms: readonly number[]) => vms.map((vm) => tie.zones[hosts[vm] ?? 0] ?? 0);
  const used = zonesOf(tie.members);
  const zones = [...new Set(used)];
  switch (tie.type) {
    case 'apart': {
      const over = zones.map(
        (zone) => used.filter((each) => each === zone).length - tie.membersPerZoneMax,
      );
      return over.reduce((sum, each) => sum + Math.max(0, each), 0);
    }
    case 'together':
      return Math.max(0, zones.length - 1);
    case 'spread':
      return Math.max(0, Math.min(tie.zonesMin, tie.members.length) - zones.length);
    case 'near':
      return zones.filter((zone) => !zonesOf(tie.others).includes(zone)).length;
  }
}

/**
 * The cost by definition: load above the safety level, imbalance between free resources, and
 * migrations.
 */
function cost(problem: PlacementModel, hosts: readonly number[]): number {
  const { vms, resources, balances, migrationCosts } = problem;
  let sum = 0;
  for (const [host, { capacity, overloadThresholds }] of problem.hosts.entries()) {
    const load = resources.map((_, at) =>
      vms.reduce((all, { needs }, vm) => all + (hosts[vm] === host ? (needs[at] ?? 0) : 0), 0),
    );
    const free = load.map((each, at) => (capacity[at] ?? 0) - each);
    for (const [at, { overloadWeight }] of resources.entries()) {
      sum += overloadWeight * Math.max(0, (load[at] ?? 0) - (overloadThresholds[at] ?? 0));
    }
    for (const { against, of, target, weight } of balances) {
      sum += weight * Math.max(0, target * (free[against] ?? 0) - (free[of] ?? 0));
    }
  }
  const migratedVms = vms.filter(({ host }, vm) => hosts[vm] !== host);
  const services = migratedVms.map(
    ({ service }) => migratedVms.filter((vm) => vm.service === service).length,
  );
  sum += migrationCosts.mostMigratedServiceWeight * Math.max(0, ...services);
  for (const [vm, { host, moveCost }] of vms.entries()) {
    const now = hosts[vm] ?? 0;
    if (now !== host)
      sum +=
        moveCost * migrationCosts.vmMoveCostWeight +
        (migrationCosts.byHostPair?.[host]?.[now] ?? 0);
  }
  return sum;
}

const host = fc.nat(HOSTS - 1);
const zones = fc.constantFrom([0, 1, 2, 3], [0, 0, 1, 1], [0, 1, 1, 1]);

function tieOf(vmCount: number): fc.Arbitrary<AffinityConstraint> {
  const some = fc.uniqueArray(fc.nat(vmCount - 1), { minLength: 1 });
  return fc.record({
    zones: zones.map((each) => Int32Array.from(each)),
    members: some,
    others: some,
    type: fc.constantFrom('apart', 'together', 'spread', 'near'),
    membersPerZoneMax: fc.integer({ min: 1, max: 2 }),
    zonesMin: fc.integer({ min: 1, max: 3 }),
  }) as fc.Arbitrary<AffinityConstraint>;
}

function problemOf(vmCount: number): fc.Arbitrary<PlacementModel> {
  const pair = (max: number) => fc.array(fc.nat(max), { minLength: 2, maxLength: 2 });
  const row = fc.array(fc.nat(3), { minLength: HOSTS, maxLength: HOSTS });
  const vm = fc.record({
    host,
    needs: pair(4),
    moveCost: fc.nat(5),
    service: fc.nat(2),
    allowed: fc.option(row.map((each) => Uint8Array.from(each, (chance) => (chance > 0 ? 1 : 0)))),
  });
  return fc.record({
    resources: fc
      .constantFrom([true, false], [false, true])
      .map((transient) =>
        transient.map((isTransient, at) => ({ isTransient, overloadWeight: at + 1 })),
      ),
    hosts: fc.array(fc.record({ capacity: pair(16), overloadThresholds: pair(8) }), {
      minLength: HOSTS,
      maxLength: HOSTS,
    }),
    vms: fc.array(vm, { minLength: vmCount, maxLength: vmCount }),
    affinities: fc.array(tieOf(vmCount), { maxLength: 3 }),
    balances: fc.constantFrom([], [{ against: 0, of: 1, target: 2, weight: 3 }]),
    migrationCosts: fc.record({
      vmMoveCostWeight: fc.nat(3),
      mostMigratedServiceWeight: fc.nat(9),
      byHostPair: fc.option(fc.array(row, { minLength: HOSTS, maxLength: HOSTS })),
    }),
  });
}

function* placements(vmCount: number): Generator<readonly number[]> {
  for (let number = 0; number < HOSTS ** vmCount; number += 1) {
    yield Array.from({ length: vmCount }, (_, vm) => Math.floor(number / HOSTS ** vm) % HOSTS);
  }
}

test("every placement in a tiny cluster is evaluated as each rule's definition requires", () => {
  const decided = new Map<string, number>();
  const vmCounts = fc.integer({ min: 1, max: 4 });
  const property = fc.property(vmCounts.chain(problemOf), (problem) => {
    const evaluator = new PlacementEvaluator(problem);
    for (const hosts of placements(problem.vms.length)) {
      for (const [vm, to] of hosts.entries()) evaluator.move(vm, to);
      const expected = broken(problem, hosts);
      const rules = RULES.filter((rule) => (expected[rule] ?? 0) > 0);
      const [only] = rules;
      if (rules.length === 1 && only !== undefined) decided.set(only, (decided.get(only) ?? 0) + 1);
      const sum = RULES.reduce((all, rule) => all + (expected[rule] ?? 0), 0);
      assert.equal(evaluator.violationCount, sum);
      assert.equal(evaluator.cost, cost(problem, hosts));
    }
  });
  fc.assert(property, { seed: 18, numRuns: 600 });
  // Each rule must often have been the only reason for a refusal.
  for (const rule of RULES) assert.ok((decided.get(rule) ?? 0) > 50, `${rule} decided too little`);
});

test('with eight VMs, a migration from a valid placement is refused exactly when it breaks a rule', () => {
  const seen = new Set<string>();
  const walk = fc.array(fc.tuple(fc.nat(7), host), { minLength: 60, maxLength: 60 });
  const property = fc.property(problemOf(8), walk, (problem, steps) => {
    const evaluator = new PlacementEvaluator(problem);
    const hosts = problem.vms.map((vm) => vm.host);
    for (const [vm, to] of steps) {
      const after = hosts.with(vm, to);
      const wouldBreak = broken(problem, after);
      const rules = RULES.filter((rule) => (wouldBreak[rule] ?? 0) > 0);
      const isLegal = evaluator.violationCount === 0;
      const breaches = evaluator.violationsIfMovedTo(vm, to).map(({ type }) => type as string);
      if (isLegal) {
        assert.deepEqual([...new Set(breaches)].sort(), [...rules].sort());
        for (const rule of breaches) seen.add(rule);
      }
      if (!isLegal || rules.length === 0) {
        evaluator.move(vm, to);
        hosts[vm] = to;
      }
    }
  });
  fc.assert(property, { seed: 18, numRuns: 1_000 });
  assert.deepEqual([...seen].sort(), [...RULES].sort());
});
