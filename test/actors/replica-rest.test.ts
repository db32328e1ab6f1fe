/** Replica actors with an agent's timing, whose leader falls silent while the log is idle. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { timingFor } from '../../src/actors/raft/options.ts';
import { answer, ReplicaWorld, SECOND_US } from './replica-world.ts';

/** Three replicas whose log rests. `frameCount` counts the frames that they send from now on. */
function restingReplicas() {
  const replicas = new ReplicaWorld(3, { timing: timingFor(150) });
  const [leader, follower] = [replicas.leader(), replicas.follower()];
  replicas.run(3 * SECOND_US);
  let frames = 0;
  replicas.onFrame = (_from, _to, frame) => {
    frames += 1;
    return frame;
  };
  return { replicas, leader, follower, frameCount: () => frames };
}

test('a write on a follower commits promptly when the leader has crashed during slow idle heartbeats', () => {
  const { replicas, leader, follower, frameCount } = restingReplicas();
  replicas.run(10 * SECOND_US);
  assert.equal(frameCount(), 40, 'each second, a heartbeat to each follower and its reply');
  replicas.await('the next heartbeats are answered', () => frameCount() === 44);
  replicas.run(20_000);
  replicas.crash(leader);
  const proposed = replicas.propose(follower, 'x');
  replicas.run(400_000);
  assert.equal(answer(proposed), '1 x');
  replicas.end();
});

test('a follower that is woken replaces a silent leader before the next write needs one', () => {
  const { replicas, leader, follower, frameCount } = restingReplicas();
  replicas.await('the next heartbeats are answered', () => frameCount() === 4);
  replicas.run(20_000);
  replicas.crash(leader);
  replicas.bootOf(follower).ref.tell({ type: 'wake' });
  replicas.run(400_000);
  const proposed = replicas.propose(follower, 'x');
  replicas.run(100_000);
  assert.equal(answer(proposed), '1 x');
  replicas.end();
});
