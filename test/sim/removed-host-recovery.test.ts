/** A lost quorum in which only a host that is no member has the last commits, between complete agents. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { RestartNeededError } from '../../src/actors/consensus/cluster-errors.ts';
import { REJOIN_KEY } from '../../src/actors/consensus/owner-records.ts';
import type { RecoveryReport } from '../../src/ports/recovery.ts';
import { forgetCluster } from '../../src/storage/forget-cluster.ts';
import type { Outcome } from '../../src/util/errors.ts';
import { Group, refusal } from './agent-group.ts';

const HOSTS = ['a', 'b', 'c', 'd', 'e'];

function recover(group: Group, host: string): Outcome<RecoveryReport> {
  const outcomes: Outcome<RecoveryReport>[] = [];
  group.node(host).recovery.recover('ada', false, (outcome) => void outcomes.push(outcome));
  group.until(() => outcomes.length > 0, `${host} answers`);
  return outcomes[0] ?? assert.fail();
}

function isReady(group: Group, host: string): boolean {
  const log = group.runs(host) ? group.node(host).log : null;
  return log?.hasCaughtUp === true && log.machine.format.hasIdentity;
}

/** Five voters, of which `a` and `b` are off and have missed that `d` owns `vm1`. */
function clusterWithLaggingVoters(newHosts: readonly string[] = []): Group {
  const group: Group = new Group([...HOSTS, ...newHosts], HOSTS, [], {
    onExit: (host, error) =>
      error instanceof RestartNeededError ? group.agents.restart(host) : host.crash(),
  });
  for (const host of newHosts) group.host(host).crash();
  group.until(() => HOSTS.every((host) => isReady(group, host)), 'the cluster is bootstrapped');
  for (const host of ['a', 'b']) group.host(host).crash();
  group.adopts('d', 'vm1');
  return group;
}

function awaitLog(group: Group, host: string): void {
  const hasLog = (): boolean =>
    group.runs(host) && group.node(host).log.machine.get('vm1') !== null;
  group.until(hasLog, `${host} reads the log`);
  assert.equal(group.node(host).log.hasCaughtUp, false);
}

/** Leaves only `a` and `host`, and recovers the cluster where `a` says to. */
function recoverOn(group: Group, host: string): RecoveryReport {
  for (const lost of ['d', 'e']) if (group.host(lost).up) group.host(lost).crash();
  group.agents.restart(group.host('a'));
  const isStuck = (): boolean =>
    group.node('a').view.links.has(host) && group.node(host).ownership.group().leader === null;
  group.until(() => group.runs('a') && isStuck(), `a meets ${host}`);

  const atMember = recover(group, 'a');
  assert.match(atMember.ok ? '' : (atMember.error.hint ?? ''), new RegExp(`^Run on ${host}`));
  const outcome = recover(group, host);
  assert.ok(outcome.ok, outcome.ok ? '' : outcome.error.message);
  const { identity, survivors, voters, absent } = outcome.value;
  assert.deepEqual([survivors, voters], [['a', host], ['a']]);
  assert.deepEqual(
    absent,
    HOSTS.filter((each) => !survivors.includes(each)),
  );
  const isRecovered = (each: string): boolean =>
    isReady(group, each) && group.node(each).log.machine.upgrade.identity === identity;
  group.until(() => survivors.every(isRecovered), 'both are in the recovered cluster');
  assert.equal(group.node('a').ownership.get('vm1')?.owner, 'd');
  return outcome.value;
}

it('recovery on a removed host passes entries that only it has to a survivor, and the host can be removed again', () => {
  const group = clusterWithLaggingVoters();
  group
    .node('d')
    .ownership.propose([{ type: 'dismiss', host: 'c', isFenced: false }], null, () => {});
  group.until(() => group.node('c').log.machine.hosts.wasDismissed('c'), 'c is removed');
  recoverOn(group, 'c');
  assert.equal(group.votes('a'), 'a yes, b no, c no, d no, e no');

  group.agents.haltedHosts.delete('c');
  assert.equal(refusal(group.change('a', { type: 'remove', host: 'c' })), 'done');
  group.until(() => group.agents.haltedHosts.has('c'), 'c hears that it was removed');
  group.adopts('a', 'vm2');
});

it('recovery on a reinstalled host passes its log to a survivor, and the host keeps its VM and votes again', () => {
  const group = clusterWithLaggingVoters();
  group.adopts('c', 'vm2');
  group.until(() => group.node('d').ownership.get('vm2') !== null, 'd learns of vm2');
  const c = group.host('c');
  for (const host of [c, group.host('e')]) host.crash();
  c.disk.replace({});
  c.restart();
  forgetCluster(c.disk, REJOIN_KEY, () => group.agents.boot(c));
  awaitLog(group, 'c');
  const { vms } = recoverOn(group, 'c');
  assert.deepEqual(
    vms.map(({ vm, owner, state }) => `${vm} ${owner} ${state}`),
    ['vm1 d absent', 'vm2 c unknown'],
  );
  group.until(() => group.votes('a') === 'a yes, b no, c yes, d no, e no', 'c votes again');
  assert.equal(group.node('a').ownership.get('vm2')?.owner, 'c');
  group.adopts('c', 'vm3');
});

for (const isListed of [false, true]) {
  it(`recovery on a joining host that the log ${isListed ? 'lists' : 'does not list'} passes its log to a survivor, and the join completes`, () => {
    const group = clusterWithLaggingVoters(['f']);
    if (isListed) {
      group.node('d').ownership.propose([{ type: 'join', host: 'f' }], null, () => {});
      group.until(() => group.node('d').log.machine.hosts.has('f'), 'f is listed');
    }
    for (const host of ['c', 'e']) group.host(host).crash();
    group.agents.restart(group.host('f'));
    awaitLog(group, 'f');
    recoverOn(group, 'f');
    assert.equal(group.votes('a'), 'a yes, b no, c no, d no, e no, f no');
    group.adopts('f', 'vm2');
  });
}
