/** A planted divergence: one host applies a command that is in no log. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { DIGEST_EVERY_ENTRIES } from '../../../src/protocols/consensus/digests.ts';
import { WatchedCluster } from './watched-cluster.ts';

const HOSTS = ['a', 'b', 'c', 'd'];

function diverged(engine: 'raft' | 'pbft'): WatchedCluster {
  const cluster = new WatchedCluster(HOSTS, engine);
  cluster.identityOf(HOSTS);
  cluster.log('d').machine.apply({ type: 'register', vm: 'phantom', host: 'a' });
  return cluster;
}

for (const engine of ['raft', 'pbft'] as const) {
  it(`under ${engine}, all hosts report a host whose state has diverged, and only that host refuses commands and ignores ownership changes`, () => {
    const cluster = diverged(engine);
    assert.equal(cluster.register('d', 'vm1'), 'done');
    cluster.group.until(() => cluster.view('d')?.isOutvoted === true, 'd is outvoted');
    cluster.pass(1);
    assert.deepEqual(cluster.view('d')?.disagreeing, ['a', 'b', 'c']);
    assert.deepEqual(
      [cluster.view('a')?.disagreeing, cluster.view('a')?.isOutvoted],
      [['d'], false],
    );
    assert.ok(cluster.logged.includes(`a: the replicated state of "d" differs from this host's`));
    assert.equal(cluster.register('d', 'vm2'), 'ERR_DWCP_CORRUPT');

    // Record the ownership changes that d reports, because such a change is what makes a host kill
    // its copy.
    const received: string[] = [];
    cluster.group.node('d').ownership.onChange((vm) => received.push(vm));
    assert.equal(cluster.register('a', 'vm3'), 'done');
    cluster.pass(2);
    assert.deepEqual(received, []);

    cluster.group.agents.restart(cluster.group.host('d'));
    cluster.group.until(() => cluster.group.runs('d'), 'd runs');
    assert.equal(cluster.view('d')?.isOutvoted, true);
    cluster.group.until(() => cluster.view('d')?.isOutvoted === false, 'd agrees');
    assert.equal(cluster.register('d', 'vm2'), 'done');
    cluster.group.until(() => cluster.view('a')?.disagreeing.length === 0, 'a agrees with d');
  });
}

it('states are compared even when the log is never quiescent', () => {
  const cluster = diverged('raft');
  const { ownership } = cluster.group.node('a');
  const busy = (): void => ownership.propose([{ type: 'barrier', host: 'a' }], null, busy);
  for (let each = 0; each < 7; each += 1) busy();
  cluster.group.until(() => cluster.view('d')?.isOutvoted === true, 'd is outvoted');
  assert.equal(cluster.log('d').divergedAt?.index, DIGEST_EVERY_ENTRIES);
});

it('a large state is transferred to a restarted non-voter, and is also checked for divergence', () => {
  const cluster = new WatchedCluster(HOSTS, 'raft', ['a', 'b', 'c']);
  const { group } = cluster;
  cluster.identityOf(HOSTS);
  group.host('d').crash();
  cluster.pass(6);
  for (let at = 0; at < 80; at += 1) {
    const put = { type: 'put', host: 'a', key: `k${at}`, revision: 0 } as const;
    group.node('a').ownership.propose([{ ...put, text: 'x'.repeat(60_000) }], null, () => {});
  }
  const hasAll = (host: string): boolean => cluster.log(host).machine.documents.byKey.size === 80;
  group.until(() => hasAll('a'), 'a has the documents');
  group.agents.restart(group.host('d'));
  group.until(() => group.runs('d') && hasAll('d'), 'd has the documents');
  cluster.pass(4);
  assert.deepEqual(cluster.view('d')?.disagreeing, []);

  cluster.log('d').machine.documents.overwrite('k0', 'y'.repeat(60_000));
  assert.equal(cluster.register('a', 'vm1'), 'done');
  group.until(() => cluster.view('d')?.isOutvoted === true, 'd is outvoted');
});
