import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { ReplicaNumbers } from '../../src/actors/raft/numbers.ts';
import type { ReplicaOptions } from '../../src/actors/raft/options.ts';
import { ReplicaStatusReporter } from '../../src/actors/raft/status.ts';
import type { RaftStatus } from '../../src/protocols/raft/types.ts';

const HOSTS = ['a', 'b', 'c'];

/** What leaderless host a reports while c joins the voters a and b. */
function problemWhileReaching(peer: string): string | null {
  const numbers = { hostOf: (id: number) => HOSTS[id - 1] } as ReplicaNumbers;
  const reporter = new ReplicaStatusReporter({ self: 'a' } as ReplicaOptions, numbers, 1_000);
  reporter.recordContact(peer, 0);
  const configuration = { voters: new Set([1, 2, 3]), votersOutgoing: new Set([1, 2]) };
  const raft = { configuration, leader: null } as unknown as RaftStatus;
  return reporter.status(raft, 'running', { count: 0 }, 0).problem;
}

test('during a change of voters, the status reports no quorum unless the old voters have a majority too', () => {
  assert.equal(
    problemWhileReaching('c'),
    'no quorum: b is unreachable, and 1 of 2 voters are not enough',
  );
  assert.equal(problemWhileReaching('b'), 'no leader is elected yet; c is unreachable');
});
