/**
 * A running cluster of complete agents switches its consensus engine, and changes its hosts under
 * PBFT.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { GroupChange } from '../../src/api.ts';
import type { GroupConsensus } from '../../src/ports/group/group.ts';
import type { OwnershipCommand } from '../../src/ports/ownership/types.ts';
import { DiskStorage } from '../../src/storage/records.ts';
import { Group, refusal } from './agent-group.ts';

const FOUR = ['a', 'b', 'c', 'd'];
const FIVE = [...FOUR, 'e'];
const TO_PBFT = { type: 'consensus', engine: 'pbft' } as const;
const TO_RAFT = { type: 'consensus', engine: 'raft' } as const;

class Eras extends Group {
  static bootstrapped(hosts: readonly string[], settings: object = {}): Eras {
    const group = new Eras(hosts, FOUR, [], { group: () => settings });
    group.reaches(1, FOUR);
    return group;
  }

  consensus(name: string): GroupConsensus {
    return this.node(name).ownership.group().consensus ?? assert.fail();
  }

  reaches(era: number, names: readonly string[]): void {
    const works = (name: string): boolean =>
      this.runs(name) &&
      this.consensus(name).era === era &&
      this.node(name).ownership.group().leader !== null &&
      names.every((other) => other === name || this.node(name).view.links.has(other));
    this.until(() => names.every(works), `${names} work in era ${era}`);
  }

  /** Each of `names` consents to the change, which takes effect only with the last consent. */
  consents(names: readonly string[], change: GroupChange): void {
    const answers = names.map((name) => refusal(this.change(name, change)));
    assert.deepEqual(answers, [...names.slice(1).map(() => 'ERR_DWCP_CONSENT'), 'done']);
  }

  startsEmpty(name: string): void {
    const host = this.host(name);
    if (host.up) host.crash();
    host.restart();
    for (const file of Object.keys(host.disk.durableState())) host.disk.remove(file, () => {});
    host.disk.syncDir(() => this.agents.boot(host));
  }

  propose(name: string, command: OwnershipCommand): string {
    let answer = '';
    this.node(name).ownership.propose([command], null, (outcome) => {
      answer = outcome.ok && !outcome.value.ok ? outcome.value.code : refusal(outcome);
    });
    this.until(() => answer !== '', 'an answer');
    return answer;
  }
}

test('one host can switch a cluster to PBFT, a quorum can switch it back, and absent hosts catch up', () => {
  const group = Eras.bootstrapped(FIVE);
  group.adopts('e', 'vm1');
  group.consents(['b'], { ...TO_PBFT, why: 'a partner joins' });
  group.reaches(2, FIVE);
  const { engine, why, sinceMs } = group.consensus('e');
  assert.deepEqual([engine, why], ['pbft', 'a partner joins']);
  assert.ok(sinceMs !== null && sinceMs > 0);
  // Commit more batches than a PBFT window holds, so that the non-voter must follow the
  // checkpoints.
  for (let vm = 2; vm <= 40; vm += 1) group.adopts('e', `vm${vm}`);
  assert.equal(refusal(group.change('e', TO_RAFT)), 'ERR_DWCP_CONFIG');
  for (const name of ['d', 'e']) group.host(name).crash();
  group.consents(['a', 'b', 'c'], TO_RAFT);
  for (const name of FIVE) group.agents.restart(group.host(name));
  group.reaches(3, FIVE);
  group.consents(['a'], { type: 'add', host: 'e' });
  group.agents.restart(group.host('e'));
  group.reaches(3, FIVE);
  group.adopts('e', 'vm41');
  assert.equal(group.node('e').ownership.list().length, 41);
});

test('the consensus engine does not change while a host has published no key, or there are too few voters', () => {
  const group = Eras.bootstrapped(FOUR);
  group.host('d').crash();
  group.adopts('a', 'vm1');
  assert.equal(refusal(group.change('a', TO_PBFT)), 'ERR_DWCP_PEER_UNREACHABLE');
  group.consents(['a'], { type: 'remove', host: 'd' });
  assert.equal(refusal(group.change('a', TO_PBFT)), 'ERR_DWCP_CONFIG');
  group.adopts('a', 'vm2');
  assert.equal(group.consensus('a').era, 1);
});

test('a dead PBFT primary is suspected, its VM is claimed once a second host agrees, and a new voter replaces it', () => {
  const group = Eras.bootstrapped(FIVE, { consensus: 'pbft', quarantineAt: 1 });
  group.adopts('a', 'vm1');
  const primary = group.node('a').ownership.group().leader;
  assert.equal(primary, 'a');
  group.host('a').crash();
  const claim = { type: 'claim', vm: 'vm1', epoch: 1, host: 'b', operator: 'ada' } as const;
  assert.equal(group.propose('b', claim), 'ERR_DWCP_CONSENT');
  group.consents(['c'], { type: 'vouch', vm: 'vm1', host: 'b' });
  assert.equal(group.propose('b', claim), 'done');
  assert.deepEqual(
    group.consensus('b').reputes.map(({ host, convictedOf }) => [host, convictedOf]),
    [['a', null]],
  );
  const back = {
    type: 'prepare',
    vm: 'vm1',
    migrationId: 'm1',
    epoch: 2,
    from: 'b',
    to: 'a',
  } as const;
  assert.equal(group.propose('b', back), 'ERR_DWCP_QUARANTINE');

  assert.match(group.node('e').ownership.group().problem ?? '', /dwcp group add e/);
  assert.equal(refusal(group.change('b', { type: 'remove', host: 'a' })), 'ERR_DWCP_CONFIG');
  group.consents(['b', 'c', 'd'], { type: 'replace', host: 'a', by: 'e' });
  group.reaches(2, ['b', 'c', 'd', 'e']);
  group.host('d').crash();
  group.adopts('e', 'vm2');
  group.agents.dismissed.add('a');
  group.agents.restart(group.host('a'));
  group.until(() => group.agents.haltedHosts.has('a'), 'a hears that it was removed');
});

test('a host that lost its data directory cannot vote until the voters accept its new key', () => {
  const group = Eras.bootstrapped(FOUR, { consensus: 'pbft' });
  for (const era of [2, 3]) {
    group.startsEmpty('d');
    const asks = (): boolean =>
      group.runs('d') && /dwcp group add d/.test(group.node('d').ownership.group().problem ?? '');
    group.until(asks, 'd says what it needs');
    group.consents(['a', 'b', 'c'], { type: 'add', host: 'd' });
    group.reaches(era, FOUR);
    group.adopts('d', `vm${era}`);
  }
});

test('a host with trust "none" switches its cluster to PBFT, and does not consent to a return to Raft', () => {
  const group = new Eras(FOUR, FOUR, [], {
    group: ({ name }) => (name === 'c' ? { trust: 'none' } : {}),
  });
  group.reaches(2, FOUR);
  assert.equal(group.consensus('a').why, 'c has group.trust set to none');
  assert.equal(refusal(group.change('c', TO_RAFT)), 'ERR_DWCP_CONFIG');
  assert.equal(refusal(group.change('a', TO_RAFT)), 'ERR_DWCP_CONSENT');
  assert.deepEqual(group.consensus('a').motions, [
    { what: 'consensus raft', by: ['a'], needed: 3 },
  ]);
  group.consents(['a'], { type: 'withdraw' });
  assert.deepEqual(group.consensus('a').motions, []);
});

test('stored evidence of misbehaviour by a member switches the cluster to PBFT', () => {
  const group = Eras.bootstrapped(FOUR);
  const a = group.host('a');
  new DiskStorage(a.disk).put('evidence/d.two-commits', new Uint8Array(), () =>
    group.agents.restart(a),
  );
  group.reaches(2, FOUR);
  assert.equal(group.consensus('b').why, 'a has proof of two commits by d');
});

test('a host joins by address after a change of consensus engine, although a removed host had the same name', () => {
  const group = new Eras(FIVE, FOUR, ['e']);
  group.reaches(1, FOUR);
  assert.equal(refusal(group.join('e', 'b')), 'done');
  group.reaches(1, FIVE);
  group.consents(['a'], TO_PBFT);
  group.reaches(2, FIVE);
  group.host('e').crash();
  group.consents(['a', 'b', 'c'], { type: 'remove', host: 'e' });
  group.reaches(3, FOUR);
  group.consents(['a', 'b', 'c'], TO_RAFT);
  group.reaches(4, FOUR);
  const logs = Object.keys(group.host('a').disk.durableState()).flatMap(
    (name) => /^log\/(\d+)/.exec(name)?.[1] ?? [],
  );
  assert.deepEqual([...new Set(logs)].sort(), ['3', '4']);
  group.startsEmpty('e');
  group.until(() => group.runs('e'), 'e runs');
  assert.equal(refusal(group.join('e', 'b')), 'done');
  group.adopts('e', 'vm1');
  group.agents.restart(group.host('e'));
  group.reaches(4, FIVE);
  group.adopts('e', 'vm2');
});

test('a host that became a voter under PBFT and was removed under Raft rejoins with an empty data directory', () => {
  const group = Eras.bootstrapped(FIVE);
  group.adopts('e', 'vm1');
  assert.equal(refusal(group.change('a', TO_PBFT)), 'done');
  group.reaches(2, FIVE);
  group.consents(['a', 'b', 'c'], { type: 'add', host: 'e' });
  group.reaches(3, FIVE);
  group.consents(FOUR, TO_RAFT);
  group.reaches(4, FIVE);
  group.host('e').crash();
  group.until(() => group.node('a').members()[4]?.connected === false, 'e is missed');
  group.reaches(4, FOUR);
  group.adopts('a', 'vm2');
  assert.equal(
    refusal(group.change('a', { type: 'remove', host: 'e', hostIsFenced: true })),
    'done',
  );
  group.startsEmpty('e');
  group.until(() => group.runs('e'), 'e runs');
  group.adopts('e', 'vm3');
  assert.equal(group.votes('e'), 'a yes, b yes, c yes, d yes, e no');
});
