/** What a forced recovery makes of a surviving log, and when it is refused. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import type { OwnershipCommand } from '../../src/ports/ownership/types.ts';
import { localProcessVerdict } from '../../src/protocols/ownership/custody.ts';
import { OwnershipMachine } from '../../src/protocols/ownership/machine.ts';
import { absentHosts, isEpochFromRecovery } from '../../src/protocols/ownership/recovery-record.ts';
import { buildStartNonce } from '../../src/protocols/ownership/start-nonce.ts';
import { founder } from '../../src/protocols/raft/fresh.ts';
import { logTailOf } from '../../src/protocols/raft/raft.ts';
import type { Restored } from '../../src/protocols/raft/types.ts';
import { applyForcedRecovery } from '../../src/protocols/recovery/plan.ts';
import { refusalToRecover } from '../../src/protocols/recovery/refusal.ts';
import type { Survivor } from '../../src/protocols/recovery/survivors.ts';
import {
  markDefinitionUnconfirmed,
  unconfirmedStartError,
} from '../../src/protocols/recovery/unconfirmed.ts';
import { alone } from '../protocols/raft/scenes.ts';

const HOSTS = ['a', 'b', 'c', 'd', 'e'];
const PARAMETERS = {
  identity: 'b'.repeat(32),
  why: 'a test',
  atMs: 1,
  markUnconfirmed: markDefinitionUnconfirmed,
};
const ON_DISK = JSON.stringify({ spec: { kind: 'qemu', sharedDisks: ['/san/vm'] } });

function logOf(...commands: readonly OwnershipCommand[]): OwnershipMachine {
  const machine = new OwnershipMachine({ initialVoters: HOSTS });
  for (const host of HOSTS) {
    machine.apply({
      type: 'begin',
      host,
      bootCount: 1,
      nonce: buildStartNonce(`dir-${host}`, '1'),
    });
  }
  machine.apply({ type: 'upgrade', host: 'a', identity: 'a'.repeat(32) });
  machine.apply({ type: 'put', host: 'a', key: 'vm/vm', revision: 0, text: ON_DISK });
  for (const command of commands) assert.ok(machine.apply(command).ok, command.type);
  return machine;
}

function survivor(host: string, known: Partial<Survivor> = {}): Survivor {
  const log = { era: 1, appliedIndex: 9, lastTerm: 2, lastIndex: 9, leader: null };
  const idle = { linked: [], isRecovering: false, copies: [], ended: [] };
  return { host, directoryId: `dir-${host}`, ...log, ...idle, ...known };
}

const startOn = (host: string) => ({ type: 'register', vm: 'vm', host }) as const;
const copy = (epoch: number, isFrozen = false) => ({ copies: [{ vm: 'vm', epoch, isFrozen }] });
const MIGRATION = { vm: 'vm', epoch: 1, migrationId: 'm' };
const A_TO_C: readonly OwnershipCommand[] = [
  startOn('a'),
  { type: 'prepare', ...MIGRATION, from: 'a', to: 'c' },
  { type: 'commit', ...MIGRATION, host: 'c' },
];

function fate(machine: OwnershipMachine, ...survivors: readonly Survivor[]): string {
  const [vm] = applyForcedRecovery(machine, survivors, PARAMETERS).vms;
  return `${vm?.state} ${machine.get('vm')?.owner}`;
}

it('a recovery plan keeps VMs assigned to absent hosts, with a new cluster identity and a far higher epoch', () => {
  const machine = logOf(startOn('c'));
  applyForcedRecovery(machine, [survivor('a'), survivor('b')], PARAMETERS);
  const next = new OwnershipMachine({ initialVoters: HOSTS });
  next.beginEra(machine.encode());
  assert.equal(next.get('vm')?.owner, 'c');
  assert.ok((next.get('vm')?.epoch ?? 0) > 1_000_000);
  assert.deepEqual([next.upgrade.identity, next.eraVoting.era.number], [PARAMETERS.identity, 2]);
  assert.deepEqual(next.hosts.voters(), ['a', 'b']);
  assert.deepEqual(absentHosts(next), ['c', 'd', 'e']);
  assert.match(unconfirmedStartError('vm', next)?.hint ?? '', /dwcp vm confirm vm --is-off/);
  next.apply({ type: 'dismiss', host: 'c', isFenced: true });
  next.apply({ type: 'join', host: 'c' });
  assert.deepEqual(absentHosts(next), ['d', 'e']);
});

it("a recovery plan trusts a running VM process over a log that lacks the migration's commit", () => {
  const machine = logOf(startOn('c'));
  assert.equal(fate(machine, survivor('a', copy(1, true)), survivor('b', copy(2))), 'running b');
  assert.equal(unconfirmedStartError('vm', machine), null);
});

it('a recovery plan distrusts the recorded disk of a VM whose migration commit was lost, until its host reports', () => {
  const unreportedOn = (...commands: readonly OwnershipCommand[]) => {
    const machine = logOf(...commands);
    applyForcedRecovery(machine, [survivor('c', copy(2))], PARAMETERS);
    return machine.histories.get('vm')?.unreportedOn;
  };
  assert.equal(unreportedOn(...A_TO_C.slice(0, -1)), 'c');
  assert.equal(unreportedOn(...A_TO_C), null);
});

it('a recovery plan does not return a claimed VM to the process of its former owner', () => {
  const claim = { type: 'claim', vm: 'vm', epoch: 1, host: 'c', operator: 'ada' } as const;
  assert.equal(fate(logOf(startOn('a'), claim), survivor('a', copy(1))), 'absent c');
});

it('a recovery plan leaves a frozen copy to the operator, unless the VM is known to have run elsewhere', () => {
  const machine = logOf(...A_TO_C);
  assert.equal(fate(machine, survivor('a', copy(1, true))), 'frozen a');
  assert.ok(machine.list().every(isEpochFromRecovery));
  const ran = { type: 'ran', vm: 'vm', epoch: 2, host: 'c', images: [] } as const;
  assert.equal(fate(logOf(...A_TO_C, ran), survivor('a', copy(1, true))), 'absent c');
});

it('a recovery plan ends a parked VM, which the absent hosts may have failed over', () => {
  const machine = logOf(startOn('a'));
  const parked = { copies: [{ vm: 'vm', epoch: 1, isFrozen: false, isParked: true }] };
  assert.equal(fate(machine, survivor('a', parked)), 'stopped undefined');
  const process = { host: 'a', epoch: 1, wasStartedBeforeLog: false };
  const lastEpoch = machine.histories.get('vm')?.lastEpoch ?? 0;
  assert.equal(localProcessVerdict(process, null, lastEpoch), 'kill');
  assert.notEqual(unconfirmedStartError('vm', machine), null);
  const successor = survivor('b', copy(2));
  assert.equal(fate(logOf(startOn('a')), survivor('a', parked), successor), 'running b');
});

it("a recovery plan frees a surviving host's VM only if that host knows that the VM has ended", () => {
  const ended = [{ vm: 'vm', epoch: 1 }];
  assert.equal(fate(logOf(startOn('a')), survivor('a', { ended })), 'stopped undefined');
  assert.equal(fate(logOf(startOn('a')), survivor('a')), 'unknown a');
});

it('a recovery plan counts a reinstalled host as absent', () => {
  const empty = survivor('b', { directoryId: 'new', lastTerm: 0, lastIndex: 0, appliedIndex: 0 });
  assert.deepEqual(applyForcedRecovery(logOf(), [survivor('a'), empty], PARAMETERS).survivors, [
    'a',
  ]);
});

it('recovery is refused if there is a quorum, another host has a longer log, or an absent host is alive', () => {
  const refusal = (...peers: readonly Survivor[]): string => {
    const error = refusalToRecover(survivor('a'), peers, logOf());
    return `${error?.message} ${error?.hint}`;
  };
  assert.equal(refusalToRecover(survivor('a'), [survivor('b')], logOf()), null);
  assert.match(refusal(survivor('b'), survivor('c')), /3 of its 5 voters/);
  assert.match(refusal(survivor('b', { leader: 'c' })), /"c" leads it/);
  assert.match(refusal(survivor('b', { lastIndex: 10 })), /Run on b/);
  assert.match(refusal(survivor('b', { linked: ['a', 'd'] })), /"d" is not off/);
  assert.match(refusal(survivor('b', { isRecovering: true })), /another recovery/);
});

const ALL_FIVE = [1, 2, 3, 4, 5];

/** What a Raft replica reports that starts from `stored`. The hosts a to e have the ids 1 to 5. */
function voter(host: string, stored: Restored): Survivor {
  const { election } = logTailOf(alone(stored, HOSTS.indexOf(host) + 1), 0);
  return survivor(host, { election });
}

function changingVoters(from: readonly number[], to: readonly number[]): Restored {
  const stored = founder(to);
  const configuration = { ...stored.snapshot.configuration, votersOutgoing: new Set(from) };
  return { ...stored, snapshot: { ...stored.snapshot, configuration } };
}

function verdict(machine: OwnershipMachine, local: Survivor, ...peers: Survivor[]): string {
  return refusalToRecover(local, peers, machine)?.message ?? 'allowed';
}

it("recovery's quorum check ignores a host that is promoted in the host table but not yet in Raft's configuration", () => {
  const [a, b] = [voter('a', founder([1, 2, 4, 5])), voter('b', founder([1, 2, 4, 5]))];
  const promoted = survivor('c', { lastTerm: 0 });
  assert.equal(verdict(logOf(), a, b, promoted), 'allowed');
  assert.match(verdict(logOf(), a, b, promoted, survivor('d')), /3 of its 4 voters/);
});

it('in a joint configuration, recovery is refused only if majorities of both the old and new voters are reachable', () => {
  const joint = changingVoters([1, 4, 5], ALL_FIVE);
  const among = (...peers: string[]): string =>
    verdict(logOf(), voter('a', joint), ...peers.map((host) => voter(host, joint)));
  assert.equal(among('b', 'c'), 'allowed');
  assert.equal(among('d'), 'allowed');
  assert.match(among('b', 'd'), /3 of its 5 voters/);
});

it('recovery is refused if a removed host that still votes completes a quorum', () => {
  const machine = logOf({ type: 'dismiss', host: 'c', isFenced: false });
  const stored = founder(ALL_FIVE);
  const [a, b, c] = [voter('a', stored), voter('b', stored), voter('c', stored)];
  assert.match(verdict(machine, a, b, c), /3 of its 5 voters/);
});

it('recovery is refused if hosts with a shorter log can elect a leader among the old voters', () => {
  const a = { ...voter('a', changingVoters([1, 2, 3], [1, 4, 5])), lastIndex: 10 };
  const [b, c] = [voter('b', founder([1, 2, 3])), voter('c', founder([1, 2, 3]))];
  assert.match(verdict(logOf(), a, b, c), /has a quorum/);
  assert.equal(verdict(logOf(), a, b), 'allowed');
});

it('recovery does not count a voter whose damaged log keeps it from voting', () => {
  const intact = founder(ALL_FIVE);
  const torn = (damagedIndex: number): Restored => ({ ...intact, damagedIndex, damagedTerm: 2 });
  const withThird = (stored: Restored): string =>
    verdict(logOf(), voter('a', intact), voter('b', intact), voter('c', stored));
  assert.equal(withThird({ ...intact, voteDamaged: true }), 'allowed');
  assert.equal(withThird(torn(10)), 'allowed');
  assert.match(withThird(torn(9)), /3 of its 5 voters/);
  const peers = HOSTS.slice(1).map((host) => voter(host, torn(10)));
  assert.match(verdict(logOf(), voter('a', torn(10)), ...peers), /5 of its 5 voters/);
});

/** Every way to choose one of `choices` for each of `count` places. */
function combinations<T>(choices: readonly T[], count: number): readonly (readonly T[])[] {
  if (count === 0) return [[]];
  return combinations(choices, count - 1).flatMap((rest) => choices.map((each) => [each, ...rest]));
}

function logWithNonVoterF(): OwnershipMachine {
  const nonce = buildStartNonce('dir-f', '1');
  return logOf({ type: 'join', host: 'f' }, { type: 'begin', host: 'f', bootCount: 1, nonce });
}

it('outside a membership change, recovery is refused exactly when most voters are reachable, in any mix of releases', () => {
  const machine = logWithNonVoterF();
  const voters = HOSTS.map((host) => voter(host, founder(ALL_FIVE)));
  const nonVoter = survivor('f', { lastTerm: 0 });
  const behind = { appliedIndex: 7, lastIndex: 8 };
  const earlier = { election: undefined };
  for (const kinds of combinations([null, {}, behind, earlier, { ...earlier, ...behind }], 5)) {
    const reachable = voters.flatMap((each, at) => (kinds[at] ? { ...each, ...kinds[at] } : []));
    const expected =
      reachable.length < 3
        ? 'allowed'
        : `cannot recover the cluster: it has a quorum: ${reachable.length} of its 5 voters are reachable`;
    const local = reachable.find(({ lastIndex }) => lastIndex === 9) ?? nonVoter;
    const peers = reachable.filter((each) => each !== local);
    assert.equal(verdict(machine, local, ...peers), expected, JSON.stringify(kinds));
  }
});

it("recovery counts hosts that report no replica toward a quorum, even if a lagging host's voter list omits them", () => {
  const nonVoter = survivor('f', { lastTerm: 0, appliedIndex: 10, lastIndex: 10 });
  const outdated = { ...voter('b', founder([1, 2, 3])), appliedIndex: 5, lastIndex: 5 };
  assert.match(
    verdict(logWithNonVoterF(), nonVoter, outdated, survivor('d'), survivor('e')),
    /has a quorum/,
  );
});

it('recovery is refused if a removed voter that reports no replica completes a quorum', () => {
  const machine = logOf(
    { type: 'dismiss', host: 'e', isFenced: false },
    { type: 'dismiss', host: 'c', isFenced: false },
  );
  const [a, b] = [voter('a', founder([1, 2, 3, 4])), voter('b', founder([1, 2, 3, 4]))];
  assert.match(verdict(machine, a, b, survivor('c')), /3 of its 4 voters/);
  assert.equal(verdict(machine, a, b, survivor('c', { lastTerm: 0 })), 'allowed');
});

const REMOVE_C = { type: 'dismiss', host: 'c', isFenced: false } as const;
const AHEAD = { appliedIndex: 11, lastIndex: 11 };

it('a removed host with the longest log can recover the cluster, which keeps the entries that only that host had', () => {
  const [a, c] = [voter('a', founder(ALL_FIVE)), { ...voter('c', founder(ALL_FIVE)), ...AHEAD }];
  const machine = logOf(startOn('d'), REMOVE_C);
  assert.match(refusalToRecover(a, [c], logOf())?.hint ?? '', /^Run on c/);
  assert.equal(verdict(machine, c, a), 'allowed');
  const { survivors, voters, absent } = applyForcedRecovery(machine, [c, a], PARAMETERS);
  assert.deepEqual([survivors, voters, absent], [['a', 'c'], ['a'], ['b', 'd', 'e']]);
  assert.equal(machine.get('vm')?.owner, 'd');
  assert.equal(machine.hosts.get('c')?.role, 'none');
});

it('a removed host does not recover the cluster alone, or if a member has the same log', () => {
  const [machine, c] = [logOf(REMOVE_C), survivor('c', AHEAD)];
  assert.match(verdict(machine, c), /no usable copy/);
  assert.match(verdict(machine, c, survivor('a', { directoryId: 'new' })), /no usable copy/);
  const b = survivor('b', AHEAD);
  assert.match(refusalToRecover(c, [survivor('a'), b], machine)?.hint ?? '', /^Run on b/);
  assert.equal(verdict(machine, b, survivor('a'), c), 'allowed');
  assert.deepEqual(applyForcedRecovery(machine, [b, c], PARAMETERS).survivors, ['b']);
  assert.equal(machine.hosts.has('c'), false);
});

it('a reinstalled host with the longest log can recover the cluster, and replaces the old member with the same name', () => {
  const c = survivor('c', { ...AHEAD, lastTerm: 0, directoryId: 'new' });
  const machine = logOf(startOn('c'));
  assert.equal(verdict(machine, c, survivor('a')), 'allowed');
  assert.equal(fate(machine, c, survivor('a')), 'unknown c');
  assert.deepEqual(absentHosts(machine), ['b', 'd', 'e']);
  assert.deepEqual([machine.hosts.hostNumberOf('c'), machine.lastBootOf('c')], [6, null]);
});

it('when a non-member runs the recovery, its VM process is ignored unless the log names that host as the owner', () => {
  const c = survivor('c', { ...AHEAD, ...copy(7), directoryId: 'new' });
  assert.equal(fate(logOf(startOn('a'), REMOVE_C), c, survivor('a', copy(1))), 'running a');
  assert.equal(fate(logOf(startOn('d')), c, survivor('a')), 'absent d');
  assert.equal(fate(logOf(startOn('c')), c, survivor('a')), 'running c');
});
