/**
 * Changes to a running cluster of complete agents: hosts join, become voters, are replaced and
 * leave.
 */
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { Group, refusal } from './agent-group.ts';

describe('a running cluster whose membership changes', () => {
  it('accepts a new host, which follows the log as a non-voter and then becomes a voter', () => {
    const group = new Group(['a', 'b', 'c', 'd'], ['a', 'b', 'c']);
    group.until(
      () => group.runs('d') && group.votes('d') === 'a yes, b yes, c yes, d no',
      'd joined',
    );
    assert.deepEqual(group.node('d').ownership.group().voters, ['a', 'b', 'c']);
    assert.equal(refusal(group.change('a', { type: 'add', host: 'd' })), 'done');
    group.until(
      () => group.node('d').ownership.group().voters.join() === 'a,b,c,d',
      'd knows that it votes',
    );
  });

  it('waits for a new host and a new voter while a large state crosses a slow link', () => {
    const group = new Group(['a', 'x'], ['a'], ['x']);
    group.until(
      () =>
        group.runs('x') &&
        group.runs('a') &&
        Boolean(group.node('a').ownership.group().cluster?.identity),
      'a has founded the cluster',
    );
    const text = 'x'.repeat(15_000);
    for (let at = 0; at < 500; at += 1)
      group.commits('a', { type: 'put', host: 'a', key: `filler/${at}`, revision: 0, text });
    group.world.network.slowDown(0, 1, 250_000);
    const steps = [() => group.join('x', 'a'), () => group.change('a', { type: 'add', host: 'x' })];
    for (const step of steps) {
      const beganUs = group.world.nowUs;
      assert.equal(refusal(step()), 'done');
      assert.ok(group.world.nowUs - beganUs > 25e6, 'it outlasts the timeout of a small cluster');
    }
  });

  it('survives the loss of one of its two original voters as soon as its status lists a third voter', () => {
    const group = new Group(['a', 'b', 'c'], ['a', 'b']);
    group.until(() => group.runs('a') && group.votes('a').endsWith('c no'), 'c joined');
    group
      .node('a')
      .changes.tell({ type: 'change', change: { type: 'add', host: 'c' }, done: () => {} });
    const showsThree = () => group.node('a').ownership.group().voters.length === 3;
    group.world.run(group.world.nowUs + 30_000_000, showsThree);
    assert.ok(showsThree());
    group.host('b').crash();
    group.adopts('a', 'vm1');
  });

  it('replaces a dead voter in one step with a host that already has the log', () => {
    const group = new Group(['a', 'b', 'c', 'd'], ['a', 'b', 'c']);
    group.until(() => group.runs('a') && group.votes('a').endsWith('d no'), 'd joined');
    group.host('c').crash();
    group.until(() => group.node('a').ownership.group().leader !== null, 'a leader');
    group.until(() => group.node('a').members()[2]?.connected === false, 'c is missed');
    assert.equal(refusal(group.change('a', { type: 'remove', host: 'b' })), 'ERR_DWCP_NO_QUORUM');
    assert.equal(refusal(group.change('a', { type: 'replace', host: 'c', by: 'd' })), 'done');
    assert.equal(group.votes('a'), 'a yes, b yes, d yes');
    assert.deepEqual(group.node('a').ownership.group().voters, ['a', 'b', 'd']);
    group.host('b').crash();
    group.adopts('a', 'vm1');
  });

  it('reintegrates a voter that was absent while a former non-voter became leader', () => {
    const group = new Group(['a', 'b', 'c', 'd'], ['a', 'b', 'c']);
    const leaderAt = (name: string) => group.node(name).ownership.group().leader;
    group.until(() => group.runs('c') && group.votes('c').endsWith('d no'), 'd joined');
    group.adopts('c', 'vm1');
    group.host('c').crash();
    group.until(() => group.node('a').members()[2]?.connected === false, 'c is missed');
    group.adopts('a', 'vm2');
    assert.equal(refusal(group.change('a', { type: 'add', host: 'd' })), 'done');
    for (let elections = 0; leaderAt('d') !== 'd'; elections += 1) {
      assert.ok(elections < 30, 'd wins an election');
      const leader = leaderAt('d') ?? assert.fail();
      const { term } = group.node('d').ownership.group();
      group.agents.restart(group.host(leader));
      const isLedAgain = () => group.node('d').ownership.group().term > term && leaderAt('d');
      group.until(() => group.runs(leader) && Boolean(isLedAgain()), 'another leader');
    }
    group.agents.restart(group.host('c'));
    group.until(() => group.runs('c') && leaderAt('c') === 'd', 'c follows d');
  });

  it('keeps working after all hosts restart at once, initial voters or not', () => {
    const group = new Group(['a', 'b', 'c', 'd', 'e'], ['a']);
    group.until(
      () => group.runs('a') && group.votes('a') === 'a yes, b no, c no, d no, e no',
      'all joined',
    );
    for (const host of ['b', 'c']) {
      assert.equal(refusal(group.change('a', { type: 'add', host })), 'done');
    }
    group.agents.dismissed.add('a');
    assert.equal(refusal(group.change('b', { type: 'replace', host: 'a', by: 'd' })), 'done');
    group.until(() => group.agents.haltedHosts.has('a'), 'a hears that it was removed');
    for (const host of group.world.hosts) if (host.up) host.crash();
    for (const name of ['b', 'c', 'd', 'e']) group.agents.restart(group.host(name));
    group.until(() => group.runs('e') && group.votes('e') === 'b yes, c yes, d yes, e no', 'e');
    group.adopts('e', 'vm1');
    group.until(() => group.node('b').ownership.list().length === 1, 'b applies it');
  });

  it('refuses to remove a host that a VM needs until the host is both dead and fenced', () => {
    const group = new Group(['a', 'b', 'c', 'd'], ['a', 'b', 'c', 'd']);
    group.until(() => group.runs('a') && group.node('a').ownership.group().leader !== null, 'lead');
    const leader = group.node('a').ownership.group().leader ?? assert.fail();
    group.adopts(leader, 'vm1');
    const other = ['a', 'b', 'c', 'd'].find((name) => name !== leader) ?? assert.fail();
    group.until(() => group.node(other).ownership.list().length === 1, 'the VM is known');
    const refused = group.change(other, { type: 'remove', host: leader });
    assert.match(refused.ok ? '' : refused.error.message, /still owns or is receiving "vm1"/);
    const removed = { type: 'remove', host: leader, hostIsFenced: true } as const;
    assert.equal(refusal(group.change(other, removed)), 'ERR_DWCP_GUEST_STATE');
    group.host(leader).crash();
    const { ownership, view } = group.node(other);
    const isMissed = () =>
      !view.links.has(leader) && (ownership.group().leader ?? leader) !== leader;
    group.until(isMissed, 'another host leads');
    assert.equal(refusal(group.change(other, removed)), 'done');
    assert.equal(group.node(other).ownership.group().voters.includes(leader), false);
  });

  it('can be joined through one address, and all hosts learn of the new host', () => {
    const group = new Group(['b', 'c', 'a', 'x'], ['b', 'c'], ['a', 'x']);
    group.until(() => ['a', 'b', 'c', 'x'].every((name) => group.runs(name)), 'all run');
    assert.equal(group.node('a').members().length, 0, 'it founds nothing');
    assert.equal(refusal(group.join('a', 'b', 9)), 'ERR_DWCP_PEER_UNREACHABLE');
    for (const name of ['a', 'x']) assert.equal(refusal(group.join(name, 'b')), 'done');
    assert.equal(refusal(group.join('x', 'b')), 'ERR_DWCP_CONFIG');
    const knowsAll = (name: string): boolean =>
      group
        .node(name)
        .members()
        .filter(({ connected }) => connected === true).length === 3;
    group.until(() => ['a', 'b', 'c', 'x'].every(knowsAll), 'each has a link to every other');
    group.host('x').crash();
    group.agents.restart(group.host('x'));
    group.until(() => group.runs('x') && knowsAll('x'), 'x finds them again');
    group.adopts('x', 'vm1');
  });

  it('reports on every host which hosts are unreachable and which have returned', () => {
    const group = new Group(['a', 'b', 'c', 'd'], ['a', 'b', 'c']);
    const names = ['a', 'b', 'c'];
    group.until(() => group.runs('a') && group.votes('a').endsWith('d no'), 'd joined');
    const health = (name: string): string | undefined =>
      group
        .node(name)
        .members()
        .find(({ host }) => host === 'd')?.health;
    const told: string[] = [];
    group.node('a').view.events$.subscribe((event) => {
      if (event.type === 'member') told.push(`${event.host} ${event.health}`);
    });
    group.host('d').crash();
    group.until(() => names.every((name) => health(name) === 'dead'), 'd is dead to all', 60);
    group.agents.restart(group.host('d'));
    group.until(() => names.every((name) => health(name) === 'alive'), 'd is back', 60);
    assert.deepEqual(told, ['d suspect', 'd dead', 'd alive']);
  });
});

describe('a host that was removed and comes back with an empty data directory', () => {
  it('does not apply its earlier removal in the log to itself, even after a restart', () => {
    const voters = ['a', 'b', 'c'];
    let config = voters;
    const group = new Group(voters, [], [], {
      group: ({ name }) => ({ voters: name === 'c' ? config : voters, electionMs: 3_000 }),
    });
    group.until(() => group.runs('a') && group.node('a').ownership.group().leader !== null, 'lead');
    group.adopts('c', 'vm1');
    group.agents.restart(group.host('c'));
    group.until(() => group.runs('c'), 'c runs again');
    group.adopts('c', 'vm1');
    group.host('c').crash();
    group.until(() => group.node('a').members()[2]?.connected === false, 'c is missed');
    group.adopts('a', 'vm2');
    const removal = { type: 'remove', host: 'c', hostIsFenced: true } as const;
    assert.equal(refusal(group.change('a', removal)), 'done');
    config = ['a', 'b'];
    group.host('c').disk.replace({});
    for (const vm of ['vm3', 'vm4']) {
      group.agents.restart(group.host('c'));
      // The log reaches c seconds before the voters can commit anything that c proposes.
      for (const name of config) group.host(name).disk.stall(1);
      group.world.run(group.world.nowUs + 8_000_000);
      for (const name of config) group.host(name).disk.stall(-1);
      group.adopts('c', vm);
    }
    assert.equal(group.votes('c'), 'a yes, b yes, c no');
  });
});
