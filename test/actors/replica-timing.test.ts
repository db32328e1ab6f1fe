/** Replica actors with an agent's default timing. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { timingFor } from '../../src/actors/raft/options.ts';
import { NODE_DEFAULTS } from '../../src/api/node-options.ts';
import { answer, ReplicaWorld, SECOND_US } from './replica-world.ts';

const timing = timingFor(NODE_DEFAULTS.electionMs);

/** Three replicas that have elected their first leader. */
function startedReplicas() {
  const replicas = new ReplicaWorld(3, { timing });
  const [leader, follower] = [replicas.leader(), replicas.follower()];
  const followers = replicas.names.filter((name) => name !== leader);
  const disconnect = (name: string) =>
    replicas.bootOf(name).ref.tell({ type: 'linkDown', peer: leader });
  return { replicas, leader, follower, followers, disconnect };
}

test('a new cluster has a leader in less than the election timeout', () => {
  const { replicas } = startedReplicas();
  assert.ok(replicas.world.nowUs < SECOND_US / 2);
  replicas.end();
});

test('a leader that is silent for most of a second keeps leading', () => {
  const { replicas, leader } = startedReplicas();
  const passes = replicas.onFrame;
  replicas.onFrame = (from, to, frame) => (from === leader ? null : passes(from, to, frame));
  replicas.run(700_000);
  replicas.onFrame = passes;
  replicas.run(3 * SECOND_US);
  assert.equal(replicas.leader(), leader);
  replicas.end();
});

test('an idle leader that stops is replaced in less than the election timeout', () => {
  const { replicas, leader, follower, followers, disconnect } = startedReplicas();
  replicas.run(10 * SECOND_US);
  replicas.crash(leader);
  followers.forEach(disconnect);
  const proposed = replicas.propose(follower, 'x');
  replicas.run(400_000);
  assert.equal(answer(proposed), '1 x');
  replicas.end();
});

test('one follower that loses its connection does not depose the leader', () => {
  const { replicas, leader, follower, disconnect } = startedReplicas();
  replicas.onFrame = (from, to, frame) =>
    [from, to].includes(leader) && [from, to].includes(follower) ? null : frame;
  disconnect(follower);
  replicas.run(10 * SECOND_US);
  const roles = replicas.bootOf(leader).statuses.map((status) => status.leader);
  assert.deepEqual([...new Set(roles.slice(roles.indexOf(leader)))], [leader]);
  replicas.end();
});

test('heartbeats satisfy a follower with a timeout of 150 ms, and are as rare as its own when idle', () => {
  assert.ok(timing.heartbeatUs < timingFor(150).electionUs);
  const { replicas } = startedReplicas();
  replicas.run(5 * SECOND_US);
  let frames = 0;
  replicas.onFrame = (_from, _to, frame) => {
    frames += 1;
    return frame;
  };
  replicas.run(10 * SECOND_US);
  assert.equal(frames, 40, 'each second, a heartbeat to each follower and its reply');
  replicas.end();
});

test('a replica without a quorum logs its repeated pre-vote once', () => {
  const replicas = new ReplicaWorld(3, { timing });
  replicas.onFrame = () => null;
  replicas.run(10 * SECOND_US);
  assert.deepEqual(replicas.bootOf('host-0').reports, ['the role changed']);
  replicas.end();
});
