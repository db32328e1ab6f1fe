import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { AgentStatus } from '../../src/agent/admin/status-wire.ts';
import type { GroupMember } from '../../src/api.ts';
import { describeStatus } from '../../src/cli/status-display.ts';
import type { VmSurvival } from '../../src/ports/vms.ts';
import { HEALTHY_RAFT_CLUSTER } from '../util/group-view.ts';

const GROUP = { voters: ['a', 'b', 'c'], term: 4, commitIndex: 9, appliedIndex: 9, problem: null };
const IDLE: AgentStatus = {
  node: 'a',
  controlPort: 7000,
  bulkPort: 7001,
  uptimeMs: 3 * 86_400_000,
  guests: [],
  peers: [],
  group: { ...HEALTHY_RAFT_CLUSTER, ...GROUP, leader: 'b' },
  owners: [],
  contentCache: null,
  dirtyTracking: 'rehash',
  warnings: [],
  waitingMoves: 0,
  heldMigrations: [],
  health: { hasQuorum: true, isReady: true, problems: [], warnings: [] },
  overriddenSettings: [],
  vmProblems: [],
  survival: [],
  suspension: null,
};

function member(host: string, differences: Partial<GroupMember> = {}): GroupMember {
  const up = { vote: 'yes', address: null, connected: true, health: 'alive', vms: [] } as const;
  return { host, ...up, ...differences };
}

function survival(vm: string, by: VmSurvival['by'], wouldSurvive: boolean): VmSurvival {
  return { vm, by, wouldSurvive } as VmSurvival;
}

test('the status begins with the verdict, and then has the cluster at a glance', () => {
  const status: AgentStatus = {
    ...IDLE,
    health: { ...IDLE.health, problems: ['c is unreachable'] },
    owners: [
      { vm: 'db', owner: 'a', epoch: 1, movingTo: null },
      { vm: 'mail', owner: 'c', epoch: 1, movingTo: null },
      { vm: 'web', owner: 'b', epoch: 1, movingTo: 'a' },
    ],
    survival: [
      survival('db', 'lease', true),
      survival('mail', 'fencing', false),
      survival('web', 'fencing', true),
    ],
    waitingMoves: 2,
  };
  const members = [member('a'), member('b', { isDrained: true }), member('c', { health: 'dead' })];
  const vms = [
    { name: 'db', state: 'running' },
    { name: 'mail', state: 'unreachable' },
    { name: 'old', state: 'stopped' },
    { name: 'web', state: 'migrating' },
  ] as const;
  assert.deepEqual(describeStatus(status, members, vms).split('\n').slice(0, 8), [
    'The cluster is not healthy.',
    'problem: c is unreachable',
    '',
    'quorum      yes: leader b, 2 of 3 voters reachable',
    'hosts       1 up (a); 1 drained (b); 1 unreachable (c)',
    'VMs         1 migrating (web); 1 running (db); 1 stopped (old); 1 unreachable (mail)',
    'failover    1 protected (db); 1 after fencing (web); 1 would stay down (mail)',
    'migrations  1 running (web from b to a); 2 queued on this host',
  ]);
});

test('the status says that failover is suspended, and which VMs stay marked', () => {
  const suspension = { isOrdered: true, by: 'ada', sinceMs: 1, awayHosts: [], armedHosts: [] };
  const db = { ...survival('db', null, false), isProtectionWanted: true };
  const text = describeStatus({ ...IDLE, suspension, survival: [db] }, [member('a')], []);
  assert.match(text, /^failover {4}suspended; 1 protected afterwards \(db\)$/m);
});

test('the status of a healthy cluster has no internals, and stays short with many VMs', () => {
  const vms = Array.from({ length: 1000 }, (_, index) => {
    return { name: `vm${index}`, state: 'running' } as const;
  });
  const text = describeStatus(IDLE, [member('a'), member('b'), member('c')], vms);
  assert.match(text, /^The cluster is healthy\.\n/);
  assert.match(text, /^VMs +1000 running \(vm0, .*vm7, \.\.\.\)$/m);
  assert.doesNotMatch(text, /\bera\b|\bterm\b|founded|dirty tracking/);
});
