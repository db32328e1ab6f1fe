import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { GroupMember } from '../../../src/ports/group/group.ts';
import type { HostRecord } from '../../../src/ports/group/host-record.ts';
import type { VmSurvival } from '../../../src/ports/vms.ts';
import type { OwnershipMachine } from '../../../src/protocols/ownership/machine.ts';
import { type SurvivalFacts, survivalOf } from '../../../src/protocols/vms/protection/survival.ts';

interface Situation extends Partial<SurvivalFacts> {
  readonly isCovered?: boolean;
  readonly hosts?: Record<string, Partial<GroupMember>>;
}

const reports = (fields: Partial<HostRecord>) => ({
  record: { roomBytes: 100, ...fields } as HostRecord,
});

/** The VM `v` of 10 bytes runs on `a`, of three voters. */
function survival({ isCovered = false, hosts = {}, ...facts }: Situation): VmSurvival {
  const log = { get: () => ({ owner: 'a' }), hostLeases: { covers: () => isCovered } };
  const alive = { vote: 'yes', address: null, connected: true, health: 'alive', vms: [] } as const;
  const [result] = survivalOf(['v'], {
    log: () => log as unknown as OwnershipMachine,
    members: ['a', 'b', 'c'].map((host) => ({ host, ...alive, ...reports({}), ...hosts[host] })),
    isProtectionWanted: () => isCovered,
    protectionObstacleOf: () => null,
    hostBoundStateOf: () => ({ isDomain: true }),
    memoryBytesOf: () => 10,
    countdownMsOf: () => null,
    ...facts,
  });
  return result ?? assert.fail();
}

test('a VM survives by its lease, or if another live host can fence its own', () => {
  assert.equal(survival({}).summary, 'no');
  const covered = survival({ isCovered: true, hosts: { a: reports({ watchdog: 'software' }) } });
  assert.deepEqual(
    [covered.wouldSurvive, covered.by, covered.watchdog],
    [true, 'lease', 'software'],
  );
  const fencer = reports({ fenceableHosts: ['a'] });
  assert.equal(survival({ hosts: { b: fencer } }).summary, 'by fencing');
  assert.equal(survival({ hosts: { a: reports({ fenceableHosts: ['*'] }) } }).by, null);
  assert.equal(survival({ hosts: { b: { ...fencer, health: 'dead' } } }).by, null);
  const hostBoundStateOf = () => ({ isDomain: true, nvram: '/local' });
  assert.equal(survival({ hosts: { b: fencer }, hostBoundStateOf }).by, null);
});

test('it does not survive without a quorum, or without a host that has room', () => {
  const riskWith = (hosts: Record<string, Partial<GroupMember>>): string => {
    const { wouldSurvive, risk } = survival({ isCovered: true, hosts });
    assert.equal(wouldSurvive, risk === null);
    return risk ?? 'none';
  };
  const full = reports({ roomBytes: 9 });
  assert.match(riskWith({ c: { connected: false } }), /no quorum without a/);
  assert.match(riskWith({ b: full, c: { isWitness: true } }), /enough free memory/);
  assert.match(riskWith({ b: { isDrained: true }, c: { isWitness: true } }), /takes VMs/);
  assert.equal(riskWith({ b: full }), 'none');
  assert.equal(riskWith({ a: { health: 'dead' } }), 'none');
});

test('wanted protection that is not in effect names its obstacle, or the failure of the guard', () => {
  const isProtectionWanted = () => true;
  const protectionObstacleOf = () => ({ reason: 'why', remedy: 'Do this' });
  const blocked = survival({ isProtectionWanted, protectionObstacleOf });
  assert.deepEqual([blocked.obstacle, blocked.isCoverageDue], ['why. Do this', false]);
  const hosts = { a: reports({ guardProblem: 'no watchdog' }) };
  assert.match(survival({ isProtectionWanted, hosts }).obstacle ?? '', /guard of a.*no watchdog/);
});

test('a countdown is shown in whole seconds', () => {
  assert.equal(survival({ isCovered: true, countdownMsOf: () => 22_100 }).summary, 'in 23 s');
});
