import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { GroupMember } from '../../../src/ports/group/group.ts';
import type { HostRecord } from '../../../src/ports/group/host-record.ts';
import type { VmSurvival } from '../../../src/ports/vms.ts';
import type { OwnershipMachine } from '../../../src/protocols/ownership/machine.ts';
import { type SurvivalFacts, survivalOf } from '../../../src/protocols/vms/protection/survival.ts';

interface Situation extends Partial<SurvivalFacts> {
  readonly isCovered?: boolean;
  readonly isStopping?: boolean;
  readonly isSuspended?: boolean;
  readonly hosts?: Record<string, Partial<GroupMember>>;
}

const reports = (fields: Partial<HostRecord>) => ({
  record: fields as HostRecord,
});

/** The VM `v` runs on `a`, of three voters. */
function survival(situation: Situation): VmSurvival {
  const {
    isCovered = false,
    isStopping = false,
    isSuspended = false,
    hosts = {},
    ...facts
  } = situation;
  const log = {
    get: () => ({ owner: 'a', epoch: 1 }),
    suspension: { isActive: isSuspended },
    hostLeases: { covers: () => isCovered },
    wantedVmStates: {
      runEndByVm: new Map(isStopping ? [['v', { ending: 'stopped', epoch: 1 }]] : []),
    },
  };
  const alive = { vote: 'yes', address: null, connected: true, health: 'alive', vms: [] } as const;
  const [result] = survivalOf(['v'], {
    log: () => log as unknown as OwnershipMachine,
    members: ['a', 'b', 'c'].map((host) => ({ host, ...alive, ...reports({}), ...hosts[host] })),
    isProtectionWanted: () => isCovered,
    protectionObstacleOf: () => null,
    hostBoundStateOf: () => ({ isDomain: true }),
    rehearsalOf: (vm) => ({ vm }),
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

test('nothing survives during a suspension, and no lease is awaited', () => {
  const outlook = (situation: Situation): string => {
    const { summary, wouldSurvive, isCoverageDue } = survival({ isSuspended: true, ...situation });
    return `${summary} ${wouldSurvive} ${isCoverageDue}`;
  };
  assert.equal(outlook({ isCovered: true }), 'suspended false false');
  assert.equal(outlook({ isProtectionWanted: () => true }), 'suspended false false');
  assert.equal(
    outlook({ hosts: { b: reports({ fenceableHosts: ['a'] }) } }),
    'suspended false false',
  );
  assert.equal(outlook({}), 'no false false');
});

test('it does not survive without a quorum, without a host that would run it, or during a stop', () => {
  const outlook = (situation: Situation): string => {
    const { wouldSurvive, risk, riskCause, summary } = survival({ isCovered: true, ...situation });
    assert.equal(wouldSurvive, risk === null);
    return `${summary}: ${riskCause}: ${risk}`;
  };
  const rehearsalOf = (vm: string) => ({ vm, reason: 'why', hint: 'Do this' });
  assert.match(outlook({ hosts: { c: { connected: false } } }), /at risk: quorum: .* without a/);
  assert.equal(outlook({ rehearsalOf }), 'by lease, at risk: noHost: why. Do this');
  assert.match(outlook({ rehearsalOf, countdownMsOf: () => 900 }), /^in 1 s, at risk/);
  assert.match(outlook({ isStopping: true }), /^no: stopping: .*vm stop v --force/);
  assert.equal(outlook({ hosts: { a: { health: 'dead' } } }), 'by lease: null: null');
  assert.equal(outlook({ rehearsalOf: () => null }), 'by lease, unchecked: null: null');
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
