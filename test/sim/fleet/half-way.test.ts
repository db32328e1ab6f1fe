/**
 * Membership changes that are interrupted by a crash, or that remove the host handling the request.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Group, refusal } from '../agent-group.ts';

function led(...parts: ConstructorParameters<typeof Group>): Group {
  const group = new Group(...parts);
  group.until(() => parts[0].every((name) => group.runs(name)), 'all run');
  group.until(() => group.node('a').ownership.group().leader !== null, 'a leader');
  return group;
}

test('a joining host that dies after its join request leaves no state behind, even on disk', () => {
  const group = led(['a', 'x'], ['a'], ['x'], { streams: 1 });
  const peers = () => group.node('a').peers.list();
  group.node('x').peers.call({ host: 'a', port: 7000 }, () => {});
  group.world.run(group.world.nowUs + 1e6, () => peers().length === 1);
  group.host('x').crash();
  assert.equal(peers().length, 1);
  group.until(() => peers().length === 0, 'x is forgotten', 70);
  group.adopts('a', 'vm1');
  group.agents.restart(group.host('a'));
  group.until(() => group.runs('a'), 'a runs again');
  assert.deepEqual([peers(), group.votes('a')], [[], 'a yes']);
});

test('a joining host that stops before it has the log does not become a voter, and the cluster keeps working', () => {
  const group = led(['a', 'x'], ['a'], [], { streams: 1 });
  group.adopts('x', 'vm1');
  group.host('x').pause();
  assert.equal(refusal(group.change('a', { type: 'add', host: 'x' })), 'ERR_DWCP_TIMEOUT');
  group.adopts('a', 'vm2');
  assert.equal(group.votes('a'), 'a yes, x no');
});

test('a leader can remove itself, and another host becomes leader', () => {
  const names = ['a', 'b', 'c'];
  const group = led(names, names, [], { streams: 1 });
  const host = group.node('a').ownership.group().leader ?? assert.fail();
  const [other = '', third] = names.filter((name) => name !== host);
  group.adopts(other, 'vm1');
  group.agents.dismissed.add(host);
  group.node(host).changes.tell({
    type: 'change',
    change: { type: 'remove', host },
    done: () => {},
  });
  group.until(() => group.agents.haltedHosts.has(host), 'the leader ends');
  group.adopts(other, 'vm2');
  assert.deepEqual(group.node(other).ownership.group().voters, [other, third]);
});

test('a non-voter that cannot reach any voter keeps its VM, and receives no new VM', () => {
  const group = led(['a', 'x'], ['a'], [], { streams: 1 });
  group.adopts('x', 'vm1');
  group.host('a').crash();
  const answers: string[] = [];
  const { ownership } = group.node('x');
  ownership.propose([{ type: 'register', vm: 'vm2', host: 'x' }], 3_000, (outcome) =>
    answers.push(refusal(outcome)),
  );
  group.until(() => answers.length > 0, 'an answer');
  assert.deepEqual(
    [answers, ownership.list().map(({ vm }) => vm)],
    [['ERR_DWCP_NO_QUORUM'], ['vm1']],
  );
});

test('a link outlasts a wrong address for its peer', () => {
  const group = led(['a', 'x'], ['a'], ['x'], { streams: 1 });
  assert.equal(refusal(group.join('x', 'a')), 'done');
  for (const port of [9, 7000])
    group.node('a').peers.learnPeerAndOpenLink('x', { host: 'x', port });
  group.adopts('x', 'vm1');
});
