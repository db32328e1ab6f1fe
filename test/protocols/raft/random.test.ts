/**
 * Random schedules with loss, duplication, reordering, crashes that lose unsynced writes, and new
 * members.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fc } from '../../util/fast-check.ts';
import type { Schedule } from './choices.ts';
import { Network } from './network.ts';
import type { Mutation } from './test-host.ts';

const someSchedule: fc.Arbitrary<Schedule> = fc.record({
  seed: fc.nat(2 ** 31 - 1),
  length: fc.integer({ min: 1000, max: 6000 }),
});

test('no random schedule breaks an invariant, and the cluster makes progress once the faults end', () => {
  const seen = new Map<string, number>();
  fc.assert(
    fc.property(someSchedule, (schedule) => {
      const network = new Network({ voters: 3, joiners: 2, schedule });
      network.runChaos();
      assert.ok(network.makesProgress(20_000_000), 'no progress within 20 s after healing');
      for (const [type, count] of network.seen) seen.set(type, (seen.get(type) ?? 0) + count);
    }),
    { numRuns: 40 },
  );
  for (const type of ['snapshotChunk', 'restore', 'timeoutNow', 'readIndexReply', 'compact']) {
    assert.ok((seen.get(type) ?? 0) > 0, `${type} never happened`);
  }
});

test('no random schedule breaks an invariant of a cluster that goes quiescent between faults', () => {
  let rests = 0;
  const mutate: Mutation = (raft) => ({
    ...raft,
    step: (input) => {
      const effects = raft.step(input);
      for (const effect of effects) {
        const isLong = effect.type === 'setTimer' && effect.atUs > input.nowUs + 50_000;
        if (isLong && effect.id === 'heartbeat') rests += 1;
      }
      return effects;
    },
  });
  fc.assert(
    fc.property(someSchedule, (drawn) => {
      const schedule = { ...drawn, hasLulls: true };
      const timing = { restUs: 600_000 };
      const network = new Network({ voters: 3, joiners: 2, schedule, timing, mutate });
      network.runChaos();
      network.run(3_000_000);
      assert.ok(network.makesProgress(20_000_000), 'no progress within 20 s after healing');
    }),
    { numRuns: 40 },
  );
  assert.ok(rests > 0, 'no leader rested');
});

test('a follower with part of a newer snapshot accepts the older snapshot that its leader now offers', () => {
  const schedule = { seed: 1316210571, length: 4704 };
  const network = new Network({ voters: 3, joiners: 2, schedule });
  network.runChaos();
  assert.ok(network.makesProgress(20_000_000));
});
