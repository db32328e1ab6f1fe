/** An idle cluster slows its heartbeats, and still replaces a dead leader in time. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Message } from '../../../src/protocols/raft/data.ts';
import type { Network, NetworkOptions } from './network.ts';
import { followersOf, SECOND, statusOf, withLeader } from './scenes.ts';
import type { Mutation } from './test-host.ts';

/** The longest election timeout, and the time that an election takes. */
const ELECTED_WITHIN_US = 320_000;

/** A cluster just after the leader's heartbeat, so that nearly a whole rest lies ahead. */
function resting(options: Partial<NetworkOptions> = {}) {
  const { network, leader } = withLeader({ timing: { restUs: SECOND }, ...options });
  network.run(3 * SECOND - (network.timeUs % SECOND) + 20_000);
  const [first, second] = followersOf(network, leader).map(({ id }) => id);
  assert.ok(first !== undefined && second !== undefined);
  return { network, leader, first, second, term: statusOf(leader).term };
}

function heartbeatsPerSecond(network: Network, to: number): number {
  network.carried.length = 0;
  network.run(10 * SECOND);
  return network.carried.filter((each) => each.type === 'heartbeat' && each.to === to).length / 10;
}

function withoutRest(message: Message): Message {
  const fields = Object.entries(message).filter(([name]) => !/^(restUs|isResting)$/.test(name));
  return Object.fromEntries(fields) as Message;
}

/** Replica `old` is of a release that neither reads nor writes the fields about resting. */
const withOld =
  (old: number): Mutation =>
  (raft) => ({
    ...raft,
    step: (input) => {
      if (raft.status().id !== old) return raft.step(input);
      const read =
        input.type === 'message' ? { ...input, message: withoutRest(input.message) } : input;
      return raft
        .step(read)
        .map((each) =>
          each.type === 'send' ? { ...each, message: withoutRest(each.message) } : each,
        );
    },
  });

test('an idle leader sends one heartbeat per quiescence interval, and keeps its term', () => {
  const { network, leader, first, term } = resting();
  assert.equal(heartbeatsPerSecond(network, first), 1);
  assert.deepEqual([network.leader, statusOf(leader).term], [leader, term]);
});

test('without restUs no replica goes quiescent, and no message has quiescence fields', () => {
  const { network, first } = resting({ timing: {} });
  assert.equal(heartbeatsPerSecond(network, first), 20);
  assert.deepEqual(network.carried, network.carried.map(withoutRest));
});

test('a sole voter also goes quiescent', () => {
  const { network } = withLeader({ voters: 1, timing: { restUs: SECOND } });
  network.run(2 * SECOND);
  network.seen.clear();
  network.run(10 * SECOND);
  assert.ok((network.seen.get('setTimer') ?? 0) <= 20);
  assert.notEqual(network.leader, null);
});

test('a reachable replica that never rests prevents the cluster from going quiescent', () => {
  for (const old of [1, 2, 3]) {
    const { network, leader, first, second, term } = resting({ mutate: withOld(old) });
    const other = first === old ? second : first;
    assert.equal(heartbeatsPerSecond(network, other), 20);
    if (old === leader.id) continue;
    assert.ok(network.carried.every((each) => !('restUs' in each)));
    network.crash(old);
    network.run(2 * SECOND);
    assert.equal(heartbeatsPerSecond(network, other), 1);
    network.boot(old);
    network.run(SECOND);
    assert.equal(heartbeatsPerSecond(network, other), 20);
    assert.deepEqual([network.leader, statusOf(leader).term], [leader, term]);
  }
});

test('a follower that was down during a write catches up without an election', () => {
  const { network, leader, first, second, term } = resting();
  network.crash(first);
  network.propose(leader.id, Uint8Array.of(1));
  network.run(2 * SECOND);
  assert.equal(heartbeatsPerSecond(network, second), 1);
  network.boot(first);
  network.run(ELECTED_WITHIN_US);
  assert.equal(statusOf(network.host(first)).commitIndex, statusOf(leader).lastIndex);
  assert.deepEqual([network.leader, statusOf(leader).term], [leader, term]);
});

const WAKERS: Record<string, (network: Network, id: number, leader: number) => unknown> = {
  'a forwarded command': (network, id) => network.input(id, { type: 'wake' }),
  'a proposal': (network, id) => network.propose(id, Uint8Array.of(1)),
  'a read': (network, id) => network.read(id, 'linearizable'),
  'a lost link': (network, id, leader) => network.input(id, { type: 'unreachable', id: leader }),
};

for (const [name, wake] of Object.entries(WAKERS)) {
  test(`after ${name} at one follower, a dead leader is replaced within an election timeout`, () => {
    const { network, leader, first } = resting();
    network.crash(leader.id);
    wake(network, first, leader.id);
    assert.ok(network.run(ELECTED_WITHIN_US, () => network.leader !== null));
  });

  test(`after ${name} at one follower, a live leader is not challenged`, () => {
    const { network, leader, first } = resting();
    network.carried.length = 0;
    wake(network, first, leader.id);
    network.run(3 * SECOND);
    assert.ok(network.carried.every(({ type }) => type !== 'preVoteRequest'));
    assert.equal(heartbeatsPerSecond(network, first), 1);
  });
}

test('with no wake-up event, a silent leader steps down and is replaced after the quiescence interval', () => {
  const { network, leader } = resting();
  network.isolate(leader.id);
  network.run(SECOND + ELECTED_WITHIN_US);
  assert.notEqual(statusOf(leader).role, 'leader');
  assert.notEqual(network.leader, null);
});

test('a follower that is partitioned from only the leader does not depose it', () => {
  const { network, leader, first, term } = resting();
  network.cut.add(`${leader.id}>${first}`).add(`${first}>${leader.id}`);
  network.run(20 * SECOND);
  assert.deepEqual([network.leader, statusOf(leader).term], [leader, term]);
});

test('a lost quiescent heartbeat is retried at the normal heartbeat interval', () => {
  const { network, leader, first } = resting();
  network.carried.length = 0;
  network.cut.add(`${leader.id}>${first}`);
  network.run(SECOND);
  network.cut.clear();
  network.run(3 * SECOND);
  assert.ok(network.carried.every(({ type }) => type !== 'preVoteRequest'));
});

test("quiescence does not extend the leader's lease", () => {
  const { network, leader, first } = resting();
  network.isolate(leader.id);
  network.input(first, { type: 'wake' });
  assert.ok(network.run(ELECTED_WITHIN_US, () => network.leader !== leader));
  assert.equal(statusOf(leader).role, 'leader');
  network.read(leader.id, { maxDriftPpm: 0 });
  network.run(SECOND);
  assert.ok(network.answers.every(({ type }) => type !== 'readReady'));
});

test('a quiescent leader transfers leadership immediately', () => {
  const { network, leader, first } = resting();
  network.input(leader.id, { type: 'transferLeadership', to: first });
  assert.ok(network.run(20_000, () => network.leader?.id === first));
});
