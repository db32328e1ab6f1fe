/** Compares the heuristic searches with brute force. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PlacementChecker } from '../../../src/protocols/placement/checker.ts';
import { smallestConflictingRuleSet } from '../../../src/protocols/placement/conflict.ts';
import { hostsWithoutFailover } from '../../../src/protocols/placement/reserve.ts';
import { fc } from '../../util/fast-check.ts';
import { cluster, host, planned, vm } from './scene.ts';

const HOSTS = [0, 1, 2, 3];
const exactly = <T>(length: number, entry: fc.Arbitrary<T>) =>
  fc.array(entry, { minLength: length, maxLength: length });
const size = fc.integer({ min: 1, max: 7 });

function fitsSomehow([first, ...rest]: readonly number[], free: readonly number[]): boolean {
  if (first === undefined) return true;
  return free.some(
    (freeCapacity, at) =>
      freeCapacity >= first && fitsSomehow(rest, free.with(at, freeCapacity - first)),
  );
}

function groupOf(sizes: readonly (readonly number[])[], free: readonly number[]) {
  return cluster(
    free.map((freeCapacity, at) => {
      const own = sizes[at] ?? [];
      const vms = own.map((gib, number) => vm(`v${at}.${number}`, gib));
      return host(
        `h${at}`,
        own.reduce((sum, gib) => sum + gib, freeCapacity),
        { vms },
      );
    }),
  );
}

test('with 4 hosts and 8 VMs, exactly the hosts whose VMs fit nowhere else lack failover capacity', () => {
  const counts = new Set<number>();
  const placed = exactly(8, fc.tuple(fc.nat(3), size));
  const property = fc.property(placed, exactly(4, fc.nat(9)), (vms, free) => {
    const sizes = HOSTS.map((at) => vms.filter(([on]) => on === at).map(([, gib]) => gib));
    const expected = HOSTS.filter((at) => !fitsSomehow(sizes[at] ?? [], free.with(at, 0)));
    const parameters = { hostsNeedingFailoverCapacity: HOSTS, mayRestartOn: () => true };
    assert.deepEqual(
      hostsWithoutFailover(new PlacementChecker(groupOf(sizes, free)).evaluator, parameters),
      expected,
    );
    counts.add(expected.length);
  });
  fc.assert(property, { seed: 18, numRuns: 500 });
  assert.equal(counts.size, 5);
});

test('8 VMs are evacuated from a host even if they fill the other three hosts exactly', () => {
  const placed = exactly(8, fc.tuple(fc.integer({ min: 1, max: 3 }), size));
  const property = fc.property(placed, (vms) => {
    const free = HOSTS.map((at) => vms.reduce((sum, [on, gib]) => sum + (on === at ? gib : 0), 0));
    const group = groupOf([vms.map(([, gib]) => gib)], free);
    const { moves: migrations } = planned(group, { type: 'evacuate', subject: 'h0' });
    for (const { name, memoryBytes } of group.hosts.slice(1)) {
      const arriving = migrations.filter(({ to }) => to === name);
      assert.equal(
        arriving.reduce((sum, each) => sum + each.memoryBytes, 0),
        memoryBytes,
      );
    }
  });
  fc.assert(property, { seed: 18, numRuns: 100 });
});

test('a reported conflict is minimal: no smaller set of rules excludes every host', () => {
  const names = ['p', 'q', 'r', 's', 't', 'u'];
  const sets = Array.from({ length: 64 }, (_, bits) => names.filter((__, at) => bits & (1 << at)));
  const property = fc.property(fc.array(fc.subarray(names, { minLength: 1 })), (hosts) => {
    const forbids = (set: readonly string[]): boolean =>
      hosts.every((broken) => broken.some((name) => set.includes(name)));
    const found = smallestConflictingRuleSet(
      hosts.flatMap((broken, at) =>
        broken.map((name) => ({ host: `h${at}`, rule: 'label', name, reason: '' }) as const),
      ),
    );
    assert.ok(forbids(found));
    assert.equal(found.length, Math.min(...sets.filter(forbids).map(({ length }) => length)));
  });
  fc.assert(property, { seed: 18, numRuns: 300 });
});
