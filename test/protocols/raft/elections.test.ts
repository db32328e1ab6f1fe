/** Who leads, for how long, and what deposes a leader. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Message } from '../../../src/protocols/raft/data.ts';
import { founder } from '../../../src/protocols/raft/fresh.ts';
import type { Effect, Role } from '../../../src/protocols/raft/types.ts';
import { alone, followersOf, SECOND, sent, statusOf, withLeader } from './scenes.ts';

test('a partitioned replica rejoins without deposing the leader', () => {
  const { network, leader } = withLeader();
  const { term } = statusOf(leader);
  const [lonely] = followersOf(network, leader);
  assert.ok(lonely !== undefined);
  network.isolate(lonely.id);
  network.run(3 * SECOND);
  assert.equal(statusOf(lonely).role satisfies Role, 'preCandidate');
  network.cut.clear();
  network.run(SECOND);
  assert.deepEqual(
    [...network.hosts.values()].map((host) => [statusOf(host).term, statusOf(host).leader]),
    [1, 2, 3].map(() => [term, leader.id]),
  );
});

test('a leader that loses contact with a quorum steps down, and the other replicas elect a new one', () => {
  const { network, leader } = withLeader();
  network.isolate(leader.id);
  network.run(300_000);
  assert.equal(statusOf(leader).role, 'follower');
  assert.ok(network.run(SECOND, () => network.leader !== null));
  assert.notEqual(network.leader?.id, leader.id);
});

test('an unsolicited vote request is ignored while the leader is reachable', () => {
  const { network, leader } = withLeader();
  const { term } = statusOf(leader);
  for (const host of network.hosts.values()) {
    network.input(host.id, {
      type: 'message',
      message: {
        type: 'voteRequest',
        from: 9,
        to: host.id,
        term: term + 10,
        lastIndex: 99,
        lastTerm: 99,
        transfer: false,
        unanimous: false,
      },
    });
  }
  assert.deepEqual(
    [...network.hosts.values()].map((host) => statusOf(host).term),
    [term, term, term],
  );
});

test('a leader whose disk stalls transfers leadership and steps down', () => {
  const { network, leader } = withLeader();
  network.stalled.add(leader.id);
  network.propose(leader.id, Uint8Array.of(1));
  assert.ok(network.run(SECOND, () => network.leader !== null && network.leader !== leader));
  assert.ok(
    network.answers.some(
      (effect) => effect.type === 'roleChanged' && /stalled/.test(effect.reason),
    ),
  );
  network.stalled.clear();
  assert.ok(network.makesProgress(5 * SECOND));
});

test('with two voters, a leader whose disk stalls does not step down, because every commit needs that disk anyway', () => {
  const { network, leader } = withLeader({ voters: 2 });
  network.stalled.add(leader.id);
  network.propose(leader.id, Uint8Array.of(1));
  assert.ok(!network.run(SECOND, () => network.leader !== leader));
  network.stalled.clear();
  assert.ok(network.makesProgress(5 * SECOND));
});

test('a leadership transfer reaches its target without waiting for an election timeout', () => {
  const { network, leader } = withLeader();
  const [successor] = followersOf(network, leader);
  assert.ok(successor !== undefined);
  const from = network.timeUs;
  network.input(leader.id, { type: 'transferLeadership', to: successor.id });
  assert.equal(
    network.propose(leader.id, Uint8Array.of(1)) > 0 && network.answers.at(-1)?.type,
    'proposalRejected',
  );
  assert.ok(network.run(SECOND, () => network.leader === successor));
  assert.ok(network.timeUs - from < 10_000, `${network.timeUs - from} us`);
  network.run(SECOND);
  const ended = network.answers.find(({ type }) => type === 'transferEnded');
  assert.deepEqual(ended, {
    type: 'transferEnded',
    to: successor.id,
    ok: true,
    reason: 'it is the leader now',
  });
});

test('a leadership transfer to an unreachable replica is abandoned, and proposals are accepted again', () => {
  const { network, leader } = withLeader();
  const [gone] = followersOf(network, leader);
  assert.ok(gone !== undefined);
  gone.crash(0);
  network.propose(leader.id, Uint8Array.of(1));
  network.input(leader.id, { type: 'transferLeadership', to: gone.id });
  network.run(SECOND);
  assert.equal(network.leader, leader);
  const ended = network.answers.find(({ type }) => type === 'transferEnded');
  assert.ok(ended?.type === 'transferEnded' && !ended.ok);
  network.propose(leader.id, Uint8Array.of(2));
  assert.equal(network.answers.at(-1)?.type, 'proposed');
});

test('a vote survives a restart, and is not counted before it is durable', () => {
  const candidate = (from: number): Message => ({
    type: 'voteRequest',
    from,
    to: 1,
    term: 1,
    lastIndex: 0,
    lastTerm: 0,
    transfer: false,
    unanimous: false,
  });
  const raft = alone(founder([1, 2, 3]));
  const effects = raft.step({ type: 'message', message: candidate(2), nowUs: 1 });
  const persist = effects[0];
  assert.ok(persist?.type === 'persist' && persist.hardState.vote === 2);
  const reply = effects.find(({ type }) => type === 'send');
  assert.ok(reply?.type === 'send' && reply.after === persist.token);
  const again = alone({ ...founder([1, 2, 3]), hardState: persist.hardState });
  const answer = again.step({ type: 'message', message: candidate(3), nowUs: 1_000_000 });
  assert.deepEqual(
    sent(answer, 'voteReply').map(({ granted }) => granted),
    [false],
  );
});

test('a restarted replica withholds its vote while a lease that it may have granted could be valid', () => {
  const restored = { ...founder([1, 2, 3]), hardState: { term: 4, vote: null, commit: 0 } };
  const raft = alone(restored);
  const message: Message = {
    type: 'voteRequest',
    from: 2,
    to: 1,
    term: 5,
    lastIndex: 9,
    lastTerm: 4,
    transfer: false,
    unanimous: false,
  };
  raft.step({ type: 'message', message, nowUs: 149_999 });
  assert.equal(raft.status().term, 4);
  raft.step({ type: 'message', message, nowUs: 150_000 });
  assert.equal(raft.status().term, 5);
});

test('a replica moved to a newer term by another message still withholds its vote after a recent heartbeat', () => {
  const restored = { ...founder([1, 2, 3]), hardState: { term: 4, vote: null, commit: 0 } };
  const raft = alone(restored);
  const lastContactUs = 1_000_000;
  const receive = (message: Message, nowUs: number): readonly Effect[] =>
    raft.step({ type: 'message', message, nowUs });
  receive({ type: 'heartbeat', from: 2, to: 1, term: 4, commit: 0, round: 1 }, lastContactUs);
  // A delayed pre-vote reply shows that replica 3 has moved to a newer term.
  const late = { from: 3, to: 1, term: 5, granted: false, damaged: false } as const;
  receive({ type: 'preVoteReply', ...late }, lastContactUs + 1);
  assert.equal(raft.status().term, 5);
  const candidate: Message = {
    type: 'voteRequest',
    from: 3,
    to: 1,
    term: 5,
    lastIndex: 9,
    lastTerm: 4,
    transfer: false,
    unanimous: false,
  };
  const grants = (nowUs: number) =>
    sent(receive(candidate, nowUs), 'voteReply').map(({ granted }) => granted);
  assert.deepEqual(grants(lastContactUs + 149_999), [false]);
  assert.deepEqual(grants(lastContactUs + 150_000), [true]);
});

test('after a failed disk write a replica sends nothing and refuses every request', () => {
  const { network, leader } = withLeader();
  network.input(leader.id, { type: 'persistFailed', reason: 'EIO' });
  assert.equal(statusOf(leader).halted, 'EIO');
  network.answers.length = 0;
  network.propose(leader.id, Uint8Array.of(1));
  network.read(leader.id, 'stale');
  assert.deepEqual(
    network.answers.map((effect) => ('code' in effect ? effect.code : effect.type)),
    ['halted', 'halted'],
  );
  const before = network.carried.length;
  network.run(2 * SECOND);
  assert.ok(network.carried.slice(before).every(({ from }) => from !== leader.id));
  assert.notEqual(network.leader, leader);
});
