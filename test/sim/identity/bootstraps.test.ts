/**
 * Complete agents get a cluster identity, and reject a second bootstrap and data directories that
 * have lost state.
 */
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { refusal } from '../agent-group.ts';
import { WatchedCluster } from './watched-cluster.ts';

const THREE = ['a', 'b', 'c'];
const FOUR = [...THREE, 'd'];

function running(...given: ConstructorParameters<typeof WatchedCluster>): WatchedCluster {
  const cluster = new WatchedCluster(...given);
  cluster.identityOf(given[0]);
  assert.equal(cluster.register('a', 'vm1'), 'done');
  cluster.pass(1);
  return cluster;
}

function refuses({ group }: WatchedCluster, host: string, peer: string): boolean {
  const problem = group.runs(host) ? group.node(host).view.linkProblemByPeer.get(peer) : undefined;
  return problem?.message.includes('two different clusters') === true;
}

describe('a new cluster', () => {
  it('gets its cluster identity before its first VM', () => {
    const cluster = new WatchedCluster(THREE);
    cluster.group.until(() => cluster.group.runs('a'), 'a runs');
    const upgraded: boolean[] = [];
    cluster
      .log('a')
      .ownershipListeners.push(() => upgraded.push(cluster.log('a').machine.format.hasIdentity));
    assert.equal(cluster.register('a', 'vm1'), 'done');
    assert.deepEqual(upgraded, [true]);
  });

  it('accepts VMs while an initial voter has never started, and reports that it is waiting for that voter', () => {
    const cluster = new WatchedCluster(THREE);
    const heal = cluster.isolate('c');
    cluster.pass(3);
    assert.equal(cluster.register('a', 'vm1'), 'done');
    assert.deepEqual(cluster.view('a')?.upgradeWaitsFor, ['c']);
    heal();
    cluster.identityOf(THREE);
  });
});

describe('a second bootstrap', () => {
  for (const engine of ['raft', 'pbft'] as const) {
    it(`neither merges with an existing cluster that now uses ${engine}, nor starts that cluster's VM`, () => {
      const cluster = running(FOUR);
      assert.equal(refusal(cluster.group.change('a', { type: 'consensus', engine })), 'done');
      cluster.pass(1);
      const before = cluster.group.node('a').stateDigest();
      const heal = cluster.isolate('a');
      for (const host of FOUR.slice(1)) cluster.restartOn(host, {});
      cluster.pass(5);
      heal();
      cluster.group.until(() => refuses(cluster, 'a', 'b') && refuses(cluster, 'b', 'a'), 'apart');
      assert.equal(cluster.register('b', 'vm1'), 'ERR_DWCP_IDENTITY');
      assert.match(cluster.view('b')?.problem ?? '', /"a" is in an earlier cluster/);
      assert.equal(cluster.view('a')?.problem, null);
      assert.deepEqual(cluster.group.node('a').stateDigest(), before);
      assert.equal(cluster.log('b').machine.get('vm1'), null);
    });
  }

  it("under PBFT starts no VM, and leaves the state of the first cluster's remaining host unchanged", () => {
    const cluster = running(FOUR, 'pbft');
    const before = cluster.group.node('a').stateDigest();
    for (const host of FOUR.slice(1)) cluster.restartOn(host, {});
    cluster.pass(8);
    for (const host of FOUR.slice(1))
      assert.match(cluster.register(host, 'vm1'), /NO_QUORUM|IDENTITY/);
    assert.deepEqual(cluster.group.node('a').stateDigest(), before);
  });

  it('gets a different identity, starts no VM while a host of the first cluster runs, and admits that host once wiped', () => {
    const cluster = running(THREE);
    const first = cluster.identityOf(THREE);
    cluster.group.host('a').crash();
    for (const host of ['b', 'c']) cluster.restartOn(host, {});
    cluster.pass(4);
    assert.equal(refusal(cluster.group.change('b', { type: 'remove', host: 'a' })), 'done');
    assert.notEqual(cluster.identityOf(['b', 'c']), first);
    cluster.group.agents.restart(cluster.group.host('a'));
    cluster.group.until(() => refuses(cluster, 'b', 'a'), 'b refuses a');
    assert.equal(cluster.register('b', 'vm1'), 'ERR_DWCP_IDENTITY');

    cluster.joining.add('a');
    cluster.restartOn('a', {});
    assert.notEqual(cluster.identityOf(THREE), first);
    assert.equal(cluster.register('b', 'vm1'), 'done');
  });

  it('does not begin while a host of the first cluster is reachable', () => {
    const cluster = running(THREE);
    cluster.group.host('c').crash();
    for (const host of ['b', 'c']) {
      cluster.restartOn(host, {});
      cluster.group.until(() => cluster.group.agents.haltedHosts.has(host), `${host} halts`);
    }
  });
});

describe('a voter whose data directory lost its state', () => {
  it('does not vote for a host that lacks a committed entry, however often it restarts', () => {
    const cluster = running(THREE);
    const backup = cluster.backUp('c');
    cluster.group.agents.restart(cluster.group.host('c'));
    cluster.pass(8);
    cluster.group.host('b').crash();
    assert.equal(cluster.register('a', 'vm2'), 'done');
    cluster.group.host('a').crash();
    cluster.restartOn('c', backup);
    for (let start = 0; start < 3; start += 1) {
      cluster.pass(2);
      cluster.group.agents.restart(cluster.group.host('c'));
    }
    cluster.group.agents.restart(cluster.group.host('b'));
    cluster.group.until(() => cluster.group.agents.haltedHosts.has('c'), 'c halts');
    assert.equal(cluster.group.node('b').ownership.group().leader, null);

    cluster.group.agents.restart(cluster.group.host('a'));
    cluster.group.until(() => cluster.log('b').machine.get('vm2') !== null, 'b learns of vm2');
  });

  it('can be removed, rejoin under its old name, restart and vote again', () => {
    const cluster = running(THREE);
    cluster.restartOn('c', {});
    cluster.group.until(() => cluster.group.agents.haltedHosts.has('c'), 'c halts');
    cluster.pass(2);
    assert.equal(refusal(cluster.group.change('a', { type: 'remove', host: 'c' })), 'done');
    cluster.joining.add('c');
    cluster.restartOn('c', {});
    for (const vm of ['vm2', 'vm3']) {
      cluster.pass(8);
      assert.equal(cluster.register('c', vm), 'done');
      cluster.group.agents.restart(cluster.group.host('c'));
    }
    cluster.pass(8);
    assert.equal(refusal(cluster.group.change('a', { type: 'add', host: 'c' })), 'done');
    assert.equal(cluster.group.agents.haltedHosts.has('c'), false);
  });

  it('halts instead of reusing its Raft replica id, if it had joined after the bootstrap', () => {
    const cluster = running(FOUR, 'raft', THREE);
    assert.equal(refusal(cluster.group.change('a', { type: 'add', host: 'd' })), 'done');
    cluster.restartOn('d', {});
    cluster.group.until(() => cluster.group.agents.haltedHosts.has('d'), 'd halts');
    assert.deepEqual(
      Object.keys(cluster.backUp('d')).filter((file) => /seat/.test(file)),
      [],
    );
  });
});

it("under PBFT a host's request to leave succeeds even if the other voters have just approved its removal", () => {
  const cluster = running([...FOUR, 'e'], 'pbft');
  const { group } = cluster;
  const change = { type: 'remove', host: 'e' } as const;
  group.agents.dismissed.add('e');
  for (const host of THREE) assert.equal(refusal(group.change(host, change)), 'ERR_DWCP_CONSENT');
  group.node('d').changes.tell({ type: 'change', change, done: () => {} });
  group.world.run(group.world.nowUs + 2_000);
  assert.equal(refusal(group.change('e', change)), 'done');
});
