/** A replica whose log has a damaged tail: whom it votes for, and when it may lead. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Message } from '../../../src/protocols/raft/data.ts';
import { founder } from '../../../src/protocols/raft/fresh.ts';
import type { Restored } from '../../../src/protocols/raft/types.ts';
import { alone, followersOf, SECOND, sent, statusOf, withLeader } from './scenes.ts';

/** One no-op entry of term 1 remains. Up to four more entries of term 1 may have followed it. */
const damaged: Restored = {
  ...founder([1, 2, 3]),
  hardState: { term: 1, vote: null, commit: 0 },
  entries: [{ kind: 'noop', index: 1, term: 1 }],
  damagedIndex: 5,
};

function asked(
  restored: Restored,
  type: 'preVoteRequest' | 'voteRequest',
  last: { lastIndex: number; lastTerm: number },
  unanimous: boolean = false,
): string {
  const addressed = { from: 2, to: 1, term: 4, ...last };
  const message: Message =
    type === 'preVoteRequest'
      ? { type, ...addressed }
      : { type, ...addressed, transfer: false, unanimous };
  const effects = alone(restored).step({ type: 'message', message, nowUs: 1_000_000 });
  const [pre] = sent(effects, 'preVoteReply');
  if (pre !== undefined) return `${pre.granted}${pre.damaged ? ', damaged' : ''}`;
  return `${sent(effects, 'voteReply')[0]?.granted}`;
}

test('a replica with a damaged log votes for a candidate that may lack its lost entries only in a unanimous election', () => {
  const shorter = { lastIndex: 4, lastTerm: 1 };
  const longer = { lastIndex: 5, lastTerm: 1 };
  const newer = { lastIndex: 2, lastTerm: 2 };
  assert.equal(asked(damaged, 'preVoteRequest', shorter), 'true, damaged');
  assert.equal(asked(damaged, 'preVoteRequest', longer), 'true');
  assert.equal(asked(damaged, 'preVoteRequest', newer), 'true');
  assert.equal(asked(damaged, 'voteRequest', shorter), 'false');
  assert.equal(asked(damaged, 'voteRequest', shorter, true), 'true');
  assert.equal(asked(damaged, 'voteRequest', longer), 'true');
  assert.equal(asked(damaged, 'voteRequest', newer), 'true');
});

test('a replica with a damaged log never votes for a candidate that lacks its intact entries', () => {
  const nothing = { lastIndex: 0, lastTerm: 0 };
  assert.equal(asked(damaged, 'preVoteRequest', nothing), 'false');
  assert.equal(asked(damaged, 'voteRequest', nothing, true), 'false');
});

test('a longer log of an older term does not cover entries that may have been lost in a newer term', () => {
  const restored = { ...damaged, hardState: { term: 3, vote: null, commit: 0 } };
  const old = { lastIndex: 9, lastTerm: 1 };
  assert.equal(asked(restored, 'voteRequest', old), 'false');
  assert.equal(asked({ ...restored, damagedTerm: 1 }, 'voteRequest', old), 'true');
});

test('a replica whose vote record is damaged never votes and never starts an election', () => {
  const restored = { ...damaged, damagedIndex: null, voteDamaged: true };
  const last = { lastIndex: 9, lastTerm: 9 };
  assert.equal(asked(restored, 'preVoteRequest', last), 'false');
  assert.equal(asked(restored, 'voteRequest', last, true), 'false');
  const effects = alone(restored).step({ type: 'timer', id: 'election', nowUs: 1_000_000 });
  assert.deepEqual(
    effects.map(({ type }) => type),
    ['setTimer'],
  );
});

test('a replica with a damaged log needs the pre-votes and votes of all voters to become leader', () => {
  const raft = alone(damaged);
  const nowUs = 1_000_000;
  raft.step({ type: 'timer', id: 'election', nowUs });
  const reply = (from: number): Message => ({
    type: 'preVoteReply',
    from,
    to: 1,
    term: 2,
    granted: true,
    damaged: false,
  });
  raft.step({ type: 'message', message: reply(2), nowUs });
  assert.equal(raft.status().role, 'preCandidate');
  const effects = raft.step({ type: 'message', message: reply(3), nowUs });
  assert.equal(raft.status().role, 'candidate');
  assert.deepEqual(
    sent(effects, 'voteRequest').map(({ to, unanimous }) => [to, unanimous]),
    [
      [2, true],
      [3, true],
    ],
  );
  const vote = (from: number, granted: boolean): Message => ({
    type: 'voteReply',
    from,
    to: 1,
    term: 2,
    granted,
  });
  raft.step({ type: 'persisted', token: 1, nowUs });
  raft.step({ type: 'message', message: vote(2, true), nowUs });
  assert.equal(raft.status().role, 'candidate');
  raft.step({ type: 'message', message: vote(3, true), nowUs });
  assert.equal(raft.status().role, 'leader');
});

test('an intact candidate does not count a damaged voter toward its pre-vote quorum, and waits for another voter', () => {
  const whole = { ...damaged, damagedIndex: null };
  const raft = alone(whole);
  const nowUs = 1_000_000;
  raft.step({ type: 'timer', id: 'election', nowUs });
  const reply = (from: number, isDamaged: boolean): Message => ({
    type: 'preVoteReply',
    from,
    to: 1,
    term: 2,
    granted: true,
    damaged: isDamaged,
  });
  raft.step({ type: 'message', message: reply(2, true), nowUs });
  assert.equal(raft.status().role, 'preCandidate');
  const effects = raft.step({ type: 'message', message: reply(3, false), nowUs });
  assert.deepEqual(
    sent(effects, 'voteRequest').map(({ unanimous }) => unanimous),
    [false, false],
  );
});

test('a follower whose log is shorter than it acknowledged reports the loss and is caught up by the leader', () => {
  const raft = alone({ ...damaged, damagedIndex: null });
  const message = { from: 2, to: 1, term: 2, round: 1 } as const;
  const nowUs = 1_000_000;
  const effects = raft.step({
    type: 'message',
    message: { type: 'heartbeat', ...message, commit: 5 },
    nowUs,
  });
  const [reply] = sent(effects, 'appendReply');
  assert.equal(reply?.refused?.damaged, true);
  assert.equal(reply.refused.hintIndex, 0, 'nothing above what is committed is certain');
  const entries = [2, 3, 4, 5].map((index) => ({ kind: 'noop', index, term: 2 }) as const);
  raft.step({
    type: 'message',
    message: {
      type: 'appendRequest',
      ...message,
      previousIndex: 1,
      previousTerm: 1,
      entries,
      commit: 5,
    },
    nowUs,
  });
  const again = raft.step({
    type: 'message',
    message: { type: 'heartbeat', ...message, commit: 5 },
    nowUs,
  });
  assert.deepEqual(sent(again, 'appendReply'), [], 'it is whole again');
});

test('a cluster of three recovers after all replicas restart with a torn log tail', () => {
  const { network, leader } = withLeader();
  for (let count = 0; count < 4; count += 1) network.propose(leader.id, Uint8Array.of(count));
  network.run(100_000);
  const { highestCommitted } = network.checkers;
  for (const host of network.hosts.values()) {
    host.crash(0);
    host.disk.tear(3);
  }
  for (const id of network.hosts.keys()) network.boot(id);
  assert.ok(network.makesProgress(20 * SECOND));
  assert.ok(network.checkers.highestCommitted > highestCommitted);
});

test('two replicas with torn logs wait for the third, which may have the entries that they lost', () => {
  const { network, leader } = withLeader();
  network.propose(leader.id, Uint8Array.of(1));
  network.run(100_000);
  for (const host of network.hosts.values()) host.crash(0);
  const [first, second, third] = [...network.hosts.values()];
  assert.ok(first && second && third);
  for (const host of [first, second]) {
    host.disk.tear(1);
    network.boot(host.id);
  }
  network.run(10 * SECOND);
  assert.equal(network.leader, null);
  network.boot(third.id);
  assert.ok(network.makesProgress(20 * SECOND));
});

test('a replica with a longer, intact log is elected over a damaged one, and no entry is lost', () => {
  const { network, leader } = withLeader();
  const [intact, late] = followersOf(network, leader);
  assert.ok(intact && late);
  network.isolate(late.id);
  for (let count = 0; count < 4; count += 1) network.propose(leader.id, Uint8Array.of(count));
  network.run(100_000);
  const { highestCommitted } = network.checkers;
  for (const host of network.hosts.values()) host.crash(0);
  // Corrupt the last synced record on one of the two replicas that hold the acknowledged entry.
  leader.disk.damageFrom(highestCommitted);
  network.cut.clear();
  network.boot(leader.id);
  network.boot(late.id);
  network.run(10 * SECOND);
  assert.equal(network.leader, null, 'the two that do not hold it elect nobody');
  network.boot(intact.id);
  assert.ok(network.run(5 * SECOND, () => network.leader !== null));
  assert.equal(network.leader, intact);
  assert.ok(network.makesProgress(20 * SECOND));
  assert.equal(statusOf(leader).commitIndex >= highestCommitted, true);
});

test('a damaged log counts as intact again once it matches the log of a leader of a later term', () => {
  const raft = alone(damaged);
  const append: Message = {
    type: 'appendRequest',
    from: 2,
    to: 1,
    term: 2,
    previousIndex: 1,
    previousTerm: 1,
    commit: 1,
    round: 1,
    entries: [{ kind: 'noop', index: 2, term: 2 }],
  };
  raft.step({ type: 'message', message: append, nowUs: 1 });
  raft.step({ type: 'persisted', token: 1, nowUs: 2 });
  const message: Message = {
    type: 'preVoteRequest',
    from: 3,
    to: 1,
    term: 3,
    lastIndex: 2,
    lastTerm: 2,
  };
  const effects = raft.step({ type: 'message', message, nowUs: 1_000_000 });
  assert.deepEqual(
    sent(effects, 'preVoteReply').map(({ granted, damaged: isDamaged }) => [granted, isDamaged]),
    [[true, false]],
  );
});
