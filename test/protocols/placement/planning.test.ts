import assert from 'node:assert/strict';
import { test } from 'node:test';
import { requiredHostProperties } from '../../../src/actors/placement/own-facts.ts';
import { PlacementChecker } from '../../../src/protocols/placement/checker.ts';
import { plan } from '../../../src/protocols/placement/planning.ts';
import { PlanTable } from '../../../src/protocols/placement/plans/plan-table.ts';
import { rankHosts } from '../../../src/protocols/placement/verdicts.ts';
import { cluster, host, planned, vm, ways } from './scene.ts';

const EMPTY_A = { type: 'evacuate', subject: 'a' } as const;

test('a host is evacuated largest VM first, each to its lowest-cost destination', () => {
  const vms = [vm('v1', 1), vm('v2', 2), vm('v4', 4)];
  const plan = planned(cluster([host('a', 9, { vms }), host('b', 4), host('c', 5)]), EMPTY_A);
  assert.deepEqual(ways(plan), ['v4 a>c', 'v2 a>b', 'v1 a>b']);
  assert.deepEqual(plan.stays, []);
});

test('for an unplaceable VM, the plan names the rule that excludes each host and a minimal conflicting set', () => {
  const vms = [vm('v1', 4)];
  const b = host('b', 3, { labels: { region: 'de' } });
  const c = host('c', 9, { labels: { region: 'us' } });
  const rules = { v1: { requires: { region: ['de', 'fr'] } } };
  const group = { ...cluster([host('a', 9, { vms }), b, c], rules), unresponsiveHosts: ['d'] };
  assert.deepEqual(planned(group, EMPTY_A).stays, [
    {
      vm: 'v1',
      refusals: [
        { host: 'b', rule: 'room', reason: 'the VM needs 4.0 GiB, and 3.0 GiB are free' },
        {
          host: 'c',
          rule: 'label',
          name: 'require region=de,fr',
          reason: 'the VM needs region de or fr, and that host has us',
        },
        { host: 'd', rule: 'answer', reason: 'the host does not answer' },
      ],
      conflict: ['answer', 'require region=de,fr', 'room'],
    },
  ]);
});

test('replica VMs stay on separate hosts, and an affinity group migrates together', () => {
  const apart = { ties: [{ type: 'apart', group: 'web', zone: 'host', count: 1 }] } as const;
  const together = { ties: [{ type: 'together', group: 'db', zone: 'host', count: 1 }] } as const;
  const vms = [vm('w1', 1), vm('d1', 1), vm('d2', 1)];
  const hosts = [
    ...[host('a', 9, { vms }), host('b', 9, { vms: [vm('w2', 1)] })],
    host('c', 9, { vms: [vm('x', 3)] }),
  ];
  const rules = { w1: apart, w2: apart, d1: together, d2: together };
  const plan = planned(cluster(hosts, rules), EMPTY_A);
  const targets = Object.fromEntries(plan.moves.map((migration) => [migration.vm, migration.to]));
  assert.equal(targets['w1'], 'c');
  assert.ok(targets['d1'] !== undefined && targets['d1'] === targets['d2']);
});

test('two contradictory placement rules are both reported', () => {
  const ties = [
    { type: 'apart', group: 'g', zone: 'host', count: 1 },
    { type: 'together', group: 'g', zone: 'host', count: 1 },
  ] as const;
  const hosts = [
    host('a', 9, { vms: [vm('v1', 1)] }),
    host('b', 9, { vms: [vm('v2', 1)] }),
    host('c', 9),
  ];
  const plan = planned(cluster(hosts, { v1: { ties }, v2: { ties } }), EMPTY_A);
  assert.deepEqual(plan.stays[0]?.conflict, ['apart g@host=1', 'together g@host']);
});

test('the placement verdicts for a VM name each kind of rule that applies', () => {
  const v1 = vm('v1', 2, { machine: { machine: 'pc-q35-10.0' } });
  const emptied = [{ id: 'q', leaving: ['f'], into: ['a'] }];
  const group = cluster(
    [
      host('a', 9, { vms: [v1], roundTripsMs: { z: 1 } }),
      host('b', 9, { machine: { machine: ['pc-q35-9.0'] }, roundTripsMs: { z: 1 } }),
      host('c', 9, { roundTripsMs: { z: 20 } }),
      host('d', 1, { roundTripsMs: { z: 1 } }),
      host('e', 9, { roundTripsMs: { z: 1 } }),
      host('f', 9, { roundTripsMs: { z: 1 }, plans: emptied }),
    ],
    { v1: { near: { z: 5 } } },
  );
  const judge = new PlacementChecker(group);
  const found = rankHosts(judge.vm('v1') ?? -1, judge, group);
  assert.deepEqual(
    found.map((each) => [each.host, ...each.refusals.map(({ rule }) => rule)].join(' ')).sort(),
    ['a', 'b machine', 'c near', 'd room', 'e', 'f leaving'],
  );
  assert.equal(found[0]?.host, 'a');
});

test('no migration is planned for a VM that is already on its best host', () => {
  const group = cluster([host('a', 9, { vms: [vm('v1', 1)] }), host('b', 9)]);
  assert.deepEqual(planned(group, { type: 'place', subject: 'v1' }).moves, []);
  const crowded = host('a', 9, { vms: [vm('v1', 2), vm('v2', 7)] });
  const better = planned(cluster([crowded, host('b', 9)]), { type: 'place', subject: 'v1' });
  assert.deepEqual(ways(better), ['v1 a>b']);
});

test('rebalancing moves VMs from full hosts to empty ones, and leaves a balanced cluster unchanged', () => {
  const goal = { type: 'rebalance', subject: '' } as const;
  const vms = [vm('v1', 2), vm('v2', 2), vm('v3', 2)];
  const uneven = cluster([host('a', 8, { vms }), host('b', 8), host('c', 8)]);
  const plan = planned(uneven, goal);
  assert.deepEqual(plan.moves.map((migration) => [migration.from, migration.to]).sort(), [
    ['a', 'b'],
    ['a', 'c'],
  ]);
  const even = ['a', 'b', 'c'].map((name) => host(name, 8, { vms: [vm(`v${name}`, 2)] }));
  assert.deepEqual(planned(cluster(even), goal).moves, []);
});

test('a VM matches a host that lists its machine type, despite the -machine suffix that a running QEMU reports', () => {
  const vms = [
    vm('v1', 1, { machine: requiredHostProperties({ machine: 'pc-q35-10.0-machine' }, {}) }),
  ];
  const hosts = [host('a', 9, { vms }), host('b', 9, { machine: { machine: ['pc-q35-10.0'] } })];
  assert.deepEqual(ways(planned(cluster(hosts), EMPTY_A)), ['v1 a>b']);
});

test('a host takes no more virtual CPUs than it allows', () => {
  const vms = [vm('v1', 2, { cpus: 4 }), vm('v2', 1, { cpus: 4 })];
  const plan = planned(cluster([host('a', 9, { vms }), host('b', 9, { cpus: 6 })]), EMPTY_A);
  assert.deepEqual([ways(plan), plan.stays[0]?.conflict], [['v1 a>b'], ['cpu']]);
});

test('failover capacity is used for placement only if the operator allows it', () => {
  const protectedHost = host('b', 8, { vms: [vm('x', 4)], reserve: true });
  const group = cluster([host('a', 99, { vms: [vm('v1', 2)] }), protectedHost, host('c', 5)]);
  assert.deepEqual(planned(group, EMPTY_A).stays[0]?.conflict, ['reserve']);
  assert.equal(planned(group, { ...EMPTY_A, usesReserve: true }).moves.length, 1);
});

test('a VM that violates a rule on its current host is migrated despite the cost of migration', () => {
  const apart = { ties: [{ type: 'apart', group: 'web', zone: 'host', count: 1 }] } as const;
  const hosts = [host('a', 99, { vms: [vm('v1', 1), vm('v2', 1)] }), host('b', 99), host('c', 99)];
  const group = cluster(hosts, { v1: apart, v2: apart });
  assert.deepEqual(ways(planned(group, { type: 'place', subject: 'v2' })), ['v2 a>b']);
  assert.deepEqual(ways(planned(group, { type: 'rebalance', subject: '' })), ['v1 a>b']);
});

test('if two hosts are to be evacuated onto each other, the second plan is refused when it is run', () => {
  const [a, b] = [host('a', 9, { vms: [vm('v1', 1)] }), host('b', 9, { vms: [vm('v2', 1)] })];
  const [first, second] = [new PlanTable(), new PlanTable()];
  const emptyB = { type: 'evacuate', subject: 'b' } as const;
  first.propose('p', EMPTY_A, plan(EMPTY_A, cluster([a, b])) ?? assert.fail(), 0);
  second.propose('q', emptyB, plan(emptyB, cluster([a, b])) ?? assert.fail(), 0);
  first.run('p', 'ann', cluster([a, b]), 0);
  const refused = second.run('q', 'bob', cluster([{ ...a, plans: first.running() }, b]), 0);
  assert.equal(!refused.ok && refused.error.message, 'plan p is migrating VMs from a to "b"');
});

test('VMs are migrated off a quarantined host, and none is placed on it', () => {
  const hosts = [host('a', 8, { vms: [vm('x', 1), vm('y', 4)] }), host('b', 64), host('c', 2)];
  const plan = planned(
    { ...cluster(hosts), quarantined: ['a', 'b'] },
    { type: 'evacuate', subject: 'a' },
  );
  assert.deepEqual(ways(plan), ['x a>c']);
  assert.deepEqual([...(plan.stays[0]?.conflict ?? [])].sort(), ['quarantine', 'room']);
});
