/** What a drain and a restore remember, wait for and say. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { describePlan } from '../../../src/cli/plan-display.ts';
import type { Plan, PlanGoal, PlannedMove } from '../../../src/ports/placement.ts';
import { LIBVIRT_MACHINE_PROPERTY } from '../../../src/protocols/libvirt/definition.ts';
import { lostImageError } from '../../../src/protocols/libvirt/disks/checks.ts';
import { parseXml } from '../../../src/protocols/libvirt/xml.ts';
import type { Cluster } from '../../../src/protocols/placement/cluster.ts';
import { completeGoal } from '../../../src/protocols/placement/goal-defaults.ts';
import { temporaryObstaclesOf } from '../../../src/protocols/placement/plans/obstacles.ts';
import { PlanTable, searchPlan } from '../../../src/protocols/placement/plans/plan-table.ts';
import { withStoppedVmsOfGoal } from '../../../src/protocols/placement/stopped-vms.ts';
import { localDiskError } from '../../../src/protocols/vmm/disks/selection.ts';
import { vmBusyError } from '../../../src/protocols/vmm/source/jobs.ts';
import type { DwcpError } from '../../../src/util/errors.ts';
import { runToCompletion } from '../../../src/util/slices.ts';
import { cluster, host, planned, vm, ways } from './scene.ts';

const DRAIN: PlanGoal = { type: 'evacuate', subject: 'a' };
const RESTORE: PlanGoal = { type: 'restore', subject: 'a' };
const BACKUP = vmBusyError('web', 'a backup job', 'virsh domjobabort web');
const LOCAL_DISK = localDiskError('vda', '/images/web.qcow2');

function drainRefusedBy(errorByHost: Readonly<Record<string, DwcpError>>): Plan {
  const vms = [vm('web', 1, { refusedBy: new Map(Object.entries(errorByHost)) })];
  return planned(cluster([host('a', 8, { vms }), host('b', 8), host('c', 8)]), DRAIN);
}

test("a restore takes the drain's options before the setting, and its own before both", () => {
  const drain = { disks: 'copy', maxDowntimeMs: 900 } as const;
  assert.deepEqual(completeGoal(RESTORE, drain, 'auto'), { ...RESTORE, ...drain });
  const own = { ...RESTORE, disks: 'shared', maxDowntimeMs: undefined } as const;
  assert.deepEqual(completeGoal(own, drain, 'auto'), { ...own, maxDowntimeMs: 900 });
  assert.deepEqual(completeGoal(DRAIN, drain, 'auto'), { ...DRAIN, disks: 'auto' });
  assert.deepEqual(completeGoal(DRAIN, drain, 'shared'), DRAIN);
  assert.equal(completeGoal({ type: 'rebalance', subject: '' }, drain, 'auto').disks, undefined);
});

test('a drain waits for a job if one host would take the VM afterwards, and never for a local disk', () => {
  assert.deepEqual(temporaryObstaclesOf(drainRefusedBy({ b: LOCAL_DISK, c: BACKUP })), [
    'web: "web" cannot migrate during a backup job',
  ]);
  assert.deepEqual(temporaryObstaclesOf(drainRefusedBy({ b: LOCAL_DISK, c: LOCAL_DISK })), []);
});

test('no further plan follows one that was stopped, failed permanently or delivered a different VM', () => {
  const obstacleCount = (state: PlannedMove['state'], code?: string): number => {
    const problem = code === undefined ? null : { code, message: '', hint: null };
    const moves = [{ vm: 'db', from: 'a', to: 'b', memoryBytes: 1, state, problem }];
    return temporaryObstaclesOf({ ...drainRefusedBy({ b: BACKUP, c: BACKUP }), moves }).length;
  };
  assert.equal(obstacleCount('moved'), 1);
  assert.equal(obstacleCount('failed', 'ERR_DWCP_GUEST_BUSY'), 2);
  assert.equal(obstacleCount('failed', 'ERR_DWCP_NOT_CONVERGING'), 0);
  assert.equal(obstacleCount('moved', 'ERR_DWCP_ARRIVED_DIFFERENT'), 0);
  assert.equal(obstacleCount('stopped'), 0);
});

test("a restore waits for libvirt, for the hosts of its VMs, and for the end of its host's shutdown", () => {
  const vms = [vm('web', 1, { machine: LIBVIRT_MACHINE_PROPERTY })];
  const booting = {
    ...cluster([host('a', 8, { machine: { hypervisor: [] } }), host('b', 8, { vms })]),
    unresponsiveHosts: ['c'],
    vmsAtLastDrainOf: () => ['web', 'db', 'deleted'],
    ownerOf: (name: string) => ({ web: 'b', db: 'c' })[name] ?? null,
  };
  assert.deepEqual(temporaryObstaclesOf(planned(booting, RESTORE)), [
    'db: a: the VM is on "c", which does not answer',
    'web: a: that host lacks the hypervisor libvirt',
  ]);
  const early = runToCompletion(searchPlan(RESTORE, { ...booting, shuttingDown: ['a'] }));
  assert.equal(early.ok || early.error.code, 'ERR_DWCP_PEER_UNREACHABLE');
});

/** `cold` is stopped and must stay apart from `db`. Host c has no free memory. */
function withColdVmOn(diskHost: string): Cluster {
  const ties = [{ type: 'apart', group: 'g', zone: 'host', count: 1 } as const];
  const hosts = [
    host('a', 8),
    host('b', 8, { vms: [vm('db', 1)] }),
    host('c', 1, { vms: [vm('big', 1)] }),
  ];
  return {
    ...cluster(hosts, { cold: { ties }, db: { ties } }),
    vmsAtLastDrainOf: () => ['cold'],
    stoppedVms: {
      tiedTo: (name) => (name === diskHost ? ['cold'] : []),
      find: (name) => (name === 'cold' ? { host: diskHost, machine: {} } : null),
    },
  };
}

test('a stopped VM leaves and returns only when asked, obeys its rules, and needs no memory', () => {
  for (const [goal, from, to] of [
    [DRAIN, 'a', 'c'],
    [RESTORE, 'c', 'a'],
  ] as const) {
    const group = withColdVmOn(from);
    assert.deepEqual(ways(planned(withStoppedVmsOfGoal(group, goal), goal)), []);
    const asked = { ...goal, includesStopped: true };
    const steps = runToCompletion(searchPlan(asked, withStoppedVmsOfGoal(group, asked)));
    const table = new PlanTable();
    table.propose('p', asked, steps.ok ? steps.value : assert.fail(), 0);
    table.run('p', 'alice', group, 0);
    const orders = table
      .onTick(0, group)
      .map((each) => [each.from, each.migration.to, each.migration.mayBeStopped]);
    assert.deepEqual(orders, [[from, to, true]]);
  }
});

test('the remedy for a VM that stays comes before the cause', () => {
  const text = describePlan(drainRefusedBy({ b: LOCAL_DISK, c: LOCAL_DISK }), new Date());
  assert.match(text, /^web stays: Add --disks auto .*\n {2}b, c: .*disk "vda" writes to/m);
});

test('a domain is told to eject a removed disc, and to keep running for a removed disk', () => {
  const domain = parseXml(`<domain><name>my vm</name><devices>
    <disk device='cdrom'><source file='/seed.iso'/><target dev='sda'/></disk>
    <disk device='disk'><source file='/root.img'/><target dev='vda'/></disk></devices></domain>`);
  assert.match(lostImageError(domain, '/seed.iso').hint ?? '', /change-media 'my vm' sda --eject/);
  assert.match(lostImageError(domain, '/root.img').hint ?? '', /^Keep the VM running/);
});
