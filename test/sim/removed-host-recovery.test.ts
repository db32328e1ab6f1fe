/** A lost quorum in which only a removed host has the last commits, between complete agents. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { RestartNeeded } from '../../src/actors/consensus/cluster-errors.ts';
import type { RecoveryReport } from '../../src/ports/recovery.ts';
import type { Outcome } from '../../src/util/errors.ts';
import { Group, refusal } from './agent-group.ts';

const HOSTS = ['a', 'b', 'c', 'd', 'e'];

function recover(group: Group, host: string): Outcome<RecoveryReport> {
  const outcomes: Outcome<RecoveryReport>[] = [];
  group.node(host).recovery.recover('ada', false, (outcome) => void outcomes.push(outcome));
  group.until(() => outcomes.length > 0, `${host} answers`);
  return outcomes[0] ?? assert.fail();
}

it('a removed host hands the commits that only it has to a survivor, and is removed again', () => {
  const group: Group = new Group(HOSTS, HOSTS, [], {
    onExit: (host, error) =>
      error instanceof RestartNeeded ? group.agents.restart(host) : host.crash(),
  });
  const isReady = (host: string): boolean =>
    group.runs(host) && group.node(host).log.hasCaughtUp && group.node(host).log.machine.isUpgraded;
  group.until(() => HOSTS.every(isReady), 'the cluster is bootstrapped');
  for (const host of ['a', 'b']) group.host(host).crash();
  group.adopts('d', 'vm1');
  group
    .node('d')
    .ownership.propose({ type: 'dismiss', host: 'c', isFenced: false }, null, () => {});
  group.until(() => group.node('c').log.machine.hosts.wasDismissed('c'), 'c is removed');
  for (const host of ['d', 'e']) group.host(host).crash();
  group.agents.restart(group.host('a'));
  const isStuck = (): boolean =>
    group.node('a').view.links.has('c') && group.node('c').ownership.group().leader === null;
  group.until(() => group.runs('a') && isStuck(), 'a meets c');

  const atMember = recover(group, 'a');
  assert.match(atMember.ok ? '' : (atMember.error.hint ?? ''), /^Run on c/);
  const atRemoved = recover(group, 'c');
  assert.ok(atRemoved.ok, atRemoved.ok ? '' : atRemoved.error.message);
  const isRecovered = (host: string): boolean =>
    isReady(host) && group.node(host).log.machine.upgrade.identity === atRemoved.value.identity;
  group.until(() => ['a', 'c'].every(isRecovered), 'both are in the recovered cluster');
  assert.equal(group.node('a').ownership.get('vm1')?.owner, 'd');
  assert.equal(group.votes('a'), 'a yes, b no, c no, d no, e no');

  assert.equal(refusal(group.change('a', { type: 'remove', host: 'c' })), 'done');
  group.until(() => group.agents.haltedHosts.has('c'), 'c hears that it was removed');
  group.adopts('a', 'vm2');
});
