/**
 * The `raft` scenario: seeds pass on correct code, and every checker catches the bug planted for
 * it.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { appliedOnce } from '../../sim/checkers/raft/applied-once.ts';
import type { Commit } from '../../sim/checkers/raft/checker.ts';
import { commitment } from '../../sim/checkers/raft/commitment.ts';
import { committedSurvives } from '../../sim/checkers/raft/committed-survives.ts';
import { leaderCompleteness } from '../../sim/checkers/raft/leader-completeness.ts';
import { votes } from '../../sim/checkers/raft/votes.ts';
import { simulate } from '../../sim/index.ts';
import { drawVariation } from '../../sim/raft/variation.ts';
import { raftScenario } from '../../sim/scenarios/raft.ts';
import { Decisions } from '../../sim/world/decisions.ts';
import { configure } from '../../sim/world/simulate.ts';
import type { Entry, Message } from '../../src/protocols/raft/data.ts';
import type { Effect, Raft, RaftTiming } from '../../src/protocols/raft/types.ts';
import { assertFound } from './planted.ts';

const small = {
  timing: { chaosUs: 10_000_000 },
  workload: { operations: 200, thinkMaxUs: 200_000 },
};
const SEEDS = 40;

type Mutation = (raft: Raft, id: number) => Raft;

/** Runs seeds until the named checker reports a violation. */
function assertCaught(
  checker: string,
  makeMutation: () => Mutation,
  timing: Partial<RaftTiming> = {},
): void {
  const options = { heartbeatUs: 50_000, electionUs: 150_000, ...timing };
  const run = (seed: number) => {
    const scenario = raftScenario({ mutate: makeMutation(), timing: options, checks: checker });
    return simulate(scenario, { seed, ...small });
  };
  assertFound({ checker, seeds: SEEDS, run });
}

const onEffects =
  (change: (effect: Effect) => Effect): Mutation =>
  (raft) => ({ ...raft, step: (input) => raft.step(input).map(change) });

const onMessages =
  (change: (message: Message) => Message): Mutation =>
  (raft) => ({
    ...raft,
    step: (input) =>
      raft.step(input.type === 'message' ? { ...input, message: change(input.message) } : input),
  });

test('with all fault types enabled, correct Raft shows no violation', () => {
  const sometimes = new Set<string>();
  for (const seed of [1, 2, 3]) {
    const result = simulate(raftScenario(), { seed, ...small });
    assert.equal(result.violation, null);
    for (const [label, count] of Object.entries(result.sometimes))
      if (count > 0) sometimes.add(label);
  }
  for (const label of [
    'a leader was elected',
    'a configuration was joint',
    'a snapshot was installed',
    'a replica was told to campaign',
    'an operator acted right behind a change',
    'a group had a learner',
    'a follower rested',
  ]) {
    assert.ok(sometimes.has(label), label);
  }
});

test('default seeds run a minute and 1,000 operations, and vary in cluster size and load', () => {
  const seen = { hosts: new Set(), clients: new Set(), operations: new Set(), thinking: new Set() };
  for (let seed = 1; seed <= 40; seed += 1) {
    const { hosts, workload, timing } = configure(raftScenario(), { seed });
    assert.ok(timing.chaosUs >= 60_000_000 && workload.operations >= 1_000);
    seen.hosts.add(hosts);
    seen.clients.add(workload.clients);
    seen.operations.add(workload.operations);
    seen.thinking.add(workload.thinkMaxUs);
  }
  assert.deepEqual([...seen.hosts].sort(), [3, 4, 5, 7]);
  assert.ok(seen.clients.size >= 5 && seen.operations.size > 30 && seen.thinking.size > 30);
  const drawn = [1, 2, 3, 4, 5, 6].map((seed) =>
    JSON.stringify(drawVariation(new Decisions({ seed, replay: null, record: false }).stream('x'))),
  );
  assert.equal(new Set(drawn).size, drawn.length);
  const asked = configure(raftScenario(), { seed: 1, hosts: 9, workload: { clients: 2 } });
  assert.equal(asked.hosts, 9);
  assert.equal(asked.workload.clients, 2);
});

test('a default seed completes all its operations and recovers from its faults', () => {
  const { violation, history, simulatedMs } = simulate(raftScenario(), { seed: 3 });
  assert.equal(violation, null);
  assert.ok(history.length >= 1_000 && simulatedMs >= 60_000);
});

test('running a seed twice gives identical runs', () => {
  const [first, second] = [1, 2].map(() => simulate(raftScenario(), { seed: 9, ...small }));
  assert.equal(first?.traceHash, second?.traceHash);
});

test('the checkers catch two leaders in one term when a voter grants every vote', () => {
  const yes = onEffects((effect) =>
    effect.type === 'send' && effect.message.type === 'voteReply'
      ? { ...effect, message: { ...effect.message, granted: true } }
      : effect,
  );
  // With timeouts barely longer than the message latency, several candidates start elections at
  // once.
  assertCaught('election-safety', () => yes, { heartbeatUs: 3_000, electionUs: 8_000 });
});

test('the checkers catch lost commits when entries are acknowledged before they are durable', () => {
  const hasty = onEffects((effect) =>
    effect.type === 'send' && effect.message.type === 'appendReply'
      ? { ...effect, after: null }
      : effect,
  );
  assertCaught('committed-survives', () => hasty);
});

test('the checkers catch a leader with missing entries when a voter skips the up-to-date log check', () => {
  const naive = onMessages((message) =>
    message.type === 'voteRequest' || message.type === 'preVoteRequest'
      ? { ...message, lastTerm: 2 ** 40 }
      : message,
  );
  assertCaught('leader-completeness', () => naive);
});

test('the checkers catch a replica that does not persist its vote', () => {
  // Drop the vote from everything persisted, so that it is lost on every restart.
  const forgetful = onEffects((effect) =>
    effect.type === 'persist'
      ? { ...effect, hardState: { ...effect.hardState, vote: null } }
      : effect,
  );
  assertCaught('votes', () => forgetful);
});

test('the checkers immediately catch a vote that changes or is not on disk', () => {
  const checker = votes();
  const replica = { id: 3, firstIndex: 1, termAt: () => null };
  const vow = (before: [number, number | null], after: [number, number | null]) =>
    checker.vowed?.(replica, hard(before), hard(after)) ?? null;
  assert.equal(vow([4, null], [4, 2]), null);
  assert.equal(vow([4, 2], [4, 2]), null);
  assert.equal(vow([4, 2], [5, null]), null);
  assert.match(vow([4, 2], [4, 1]) ?? '', /voted for 2 in term 4/);
  assert.match(vow([4, 2], [4, null]) ?? '', /then for nobody/);
  assert.match(vow([4, 2], [3, 2]) ?? '', /back to 3/);
  const told = { term: 4, vote: 2 };
  const promise = (durable: [number, number | null]) =>
    checker.promised?.(replica, hard(durable), told) ?? null;
  assert.equal(promise([4, 2]), null);
  assert.equal(promise([5, null]), null);
  assert.match(promise([4, null]) ?? '', /for nobody/);
  assert.match(promise([3, 2]) ?? '', /term 3/);
});

function hard([term, vote]: [number, number | null]) {
  return { term, vote, commit: 0 };
}

/**
 * Builds a commit by the first of these logs. Each log is given as its entries' terms, and is fully
 * durable.
 */
function commitOf(term: number, through: number, logs: readonly (readonly number[])[]): Commit {
  const none: ReadonlySet<number> = new Set();
  const others = { votersOutgoing: none, learners: none, learnersNext: none, autoLeave: false };
  const configuration = { voters: new Set(logs.map((_, at) => at + 1)), ...others };
  const candidates = logs.map((terms, at) => ({
    replica: { id: at + 1, firstIndex: 1, termAt: (index: number) => terms[index - 1] ?? null },
    configuration,
    last: { index: terms.length, term: terms.at(-1) ?? 0 },
  }));
  const leader = candidates[0]?.replica;
  assert.ok(leader !== undefined);
  const isDurableOn = (id: number, index: number, entryTerm: number): boolean =>
    logs[id - 1]?.[index - 1] === entryTerm;
  return { leader, term, from: through, through, configuration, isDurableOn, candidates };
}

test('an entry that another log could still overwrite does not count as committed (Raft, figure 8)', () => {
  const commit = (logs: readonly (readonly number[])[]) =>
    commitment().committed?.(commitOf(4, 2, logs)) ?? null;
  const fifth = [1, 3];
  assert.match(commit([[1, 2, 4], [1, 2], [1, 2], [1], fifth]) ?? '', /5 could be elected/);
  assert.equal(commit([[1, 2, 4], [1, 2, 4], [1, 2, 4], [1], fifth]), null);
  assert.equal(commit([[1, 2], [1, 2], [1, 2], [1], [1]]), null);
});

test('a leader commits by counting replicas only for entries of its own term', () => {
  const commit = (through: number, logs: readonly (readonly number[])[]) =>
    committedSurvives().committed?.(commitOf(4, through, logs)) ?? null;
  assert.match(
    commit(2, [
      [1, 2, 4],
      [1, 2],
      [1, 2],
    ]) ?? '',
    /counted 2:2 in term 4/,
  );
  assert.match(
    commit(3, [
      [1, 2, 4],
      [1, 2],
      [1, 2],
    ]) ?? '',
    /durable on no majority/,
  );
  assert.equal(
    commit(3, [
      [1, 2, 4],
      [1, 2, 4],
      [1, 2],
    ]),
    null,
  );
});

test('voters ensure that a leader has every entry committed before its term', () => {
  const checker = leaderCompleteness();
  const commit = commitOf(4, 3, [
    [1, 2, 4],
    [1, 2, 4],
    [1, 2],
  ]);
  assert.equal(checker.committed?.({ ...commit, from: 1 }), null);
  const [first, , third] = commit.candidates;
  assert.ok(first !== undefined && third !== undefined);
  assert.equal(checker.elected?.(first.replica, 5), null);
  // This replica was elected before the leader of term 4, but its election is reported late.
  assert.equal(checker.elected?.(third.replica, 3), null);
  assert.match(checker.elected?.(third.replica, 5) ?? '', /3 leads term 5 without 3:4/);

  const vote = (lastIndex: number, lastTerm: number) => {
    const header = { type: 'voteRequest', from: 3, to: 1, term: 5 } as const;
    const request = { ...header, lastIndex, lastTerm, transfer: false, unanimous: false };
    return checker.granted?.(first.replica, first.last, request) ?? null;
  };
  assert.equal(vote(3, 4), null);
  assert.equal(vote(1, 5), null);
  assert.match(vote(2, 4) ?? '', /ends in 2:4, before its own 3:4/);
  assert.match(vote(9, 3) ?? '', /1 voted for 3/);
});

test('the checkers catch a membership change before the leader has committed an entry of its term', () => {
  const { configuration } = commitOf(1, 1, [[1], [1], [1], [1], [1]]);
  const early = onEffects((effect) => {
    if (effect.type !== 'persist') return effect;
    const changed = ({ kind, index, term }: Entry): Entry | null =>
      kind === 'noop' ? { kind: 'configuration', index, term, configuration } : null;
    return { ...effect, entries: effect.entries.map((entry) => changed(entry) ?? entry) };
  });
  assertCaught('membership-changes', () => early);
});

test('the checkers catch a leader that assumes its lease lasts until it learns of another leader', () => {
  const trusting: Mutation = (raft) => ({
    ...raft,
    step: (input) => {
      const { role, appliedIndex: index } = raft.status();
      if (input.type !== 'read' || role !== 'leader') return raft.step(input);
      return [{ type: 'readReady', requestId: input.requestId, index, guarantee: 'lease' }];
    },
  });
  assertCaught('leases', () => trusting);
});

test('the checkers catch a lease read that misses an applied write', () => {
  const early = onEffects((effect) =>
    effect.type === 'readReady' ? { ...effect, index: effect.index - 1 } : effect,
  );
  assertCaught('leases', () => early);
});

test('the checkers catch a voter that breaks its lease promise by treating every election as a leadership transfer', () => {
  const careless = onMessages((message) =>
    message.type === 'voteRequest' ? { ...message, transfer: true } : message,
  );
  assertCaught('promises', () => careless);
});

test('the checkers catch a candidate that becomes leader by counting rejections as votes', () => {
  const hopeful = onMessages((message) =>
    message.type === 'voteReply' ? { ...message, granted: true } : message,
  );
  assertCaught('elected-by-majority', () => hopeful, { heartbeatUs: 3_000, electionUs: 8_000 });
});

test('the checkers catch a replica that forgets the old voters of a joint configuration', () => {
  const hasty = onEffects((effect) => {
    if (effect.type !== 'configurationChanged') return effect;
    return { ...effect, configuration: { ...effect.configuration, votersOutgoing: new Set() } };
  });
  assertCaught('membership-in-force', () => hasty);
});

test('the checkers catch a second membership change while the first is uncommitted', () => {
  const { configuration } = commitOf(1, 1, [[1], [1], [1], [1], [1]]);
  const changed = ({ index, term }: Entry): Entry => ({
    kind: 'configuration',
    index,
    term,
    configuration,
  });
  const restless = onEffects((effect) =>
    effect.type === 'persist' ? { ...effect, entries: effect.entries.map(changed) } : effect,
  );
  assertCaught('one-change', () => restless);
});

test('the checkers catch a log matching violation when a replica stores entries under the wrong term', () => {
  const blind = onEffects((effect) => {
    if (effect.type !== 'persist') return effect;
    const { term } = effect.hardState;
    return { ...effect, entries: effect.entries.map((entry) => ({ ...entry, term })) };
  });
  assertCaught('log-matching', () => blind);
});

test('the checkers catch a replica that applies a command other than the committed one', () => {
  const garbled = (entry: Entry): Entry =>
    entry.kind === 'command' ? { ...entry, data: Uint8Array.of(0) } : entry;
  const wrong: Mutation = (raft, id) =>
    id !== 2
      ? raft
      : onEffects((effect) =>
          effect.type === 'apply' ? { ...effect, entries: effect.entries.map(garbled) } : effect,
        )(raft, id);
  assertCaught('state-machine-safety', () => wrong);
});

test('the checkers catch a commit index that decreases', () => {
  const forgetful = (): Mutation => {
    let writes = 0;
    return onEffects((effect) => {
      if (effect.type !== 'persist') return effect;
      writes += 1;
      const commit = writes % 50 === 0 ? 0 : effect.hardState.commit;
      return { ...effect, hardState: { ...effect.hardState, commit } };
    });
  };
  assertCaught('commit-never-regresses', forgetful);
});

test('the checkers catch a command that is applied twice because its session was forgotten', () => {
  const checker = appliedOnce();
  const replica = (id: number) => ({ id, firstIndex: 1, termAt: () => null });
  assert.equal(checker.did?.(replica(1), 5, 'client-0/7'), null);
  assert.equal(checker.did?.(replica(2), 5, 'client-0/7'), null);
  assert.match(checker.did?.(replica(2), 9, 'client-0/7') ?? '', /was done at 5/);
});

test('the client history exposes a replica that serves reads without contacting other replicas', () => {
  const rash: Mutation = (raft) => ({
    ...raft,
    step: (input) => {
      if (input.type !== 'read') return raft.step(input);
      const { appliedIndex: index } = raft.status();
      return [{ type: 'readReady', requestId: input.requestId, index, guarantee: 'linearizable' }];
    },
  });
  assertCaught('linearizability', () => rash);
});

test('a lease does not survive a suspend of its host, and the checkers catch a clock that misses the suspend', () => {
  const sleeping = (seed: number, mutate: Mutation) => {
    const scenario = raftScenario({ mutate, checks: 'leases' });
    return simulate({ ...scenario, faults: ['suspend'] }, { seed, ...small });
  };
  const missingSleep: Mutation = (raft) => {
    let [lastUs, missedUs] = [Number.POSITIVE_INFINITY, 0];
    const step: Raft['step'] = (input) => {
      if (input.nowUs - lastUs > 400_000) missedUs += input.nowUs - lastUs;
      lastUs = input.nowUs;
      return raft.step({ ...input, nowUs: input.nowUs - missedUs }).map((effect) => {
        return effect.type === 'setTimer' ? { ...effect, atUs: effect.atUs + missedUs } : effect;
      });
    };
    return { ...raft, step };
  };
  const run = (seed: number) => {
    assert.equal(sleeping(seed, (raft) => raft).violation, null);
    return sleeping(seed, missingSleep);
  };
  assertFound({ checker: 'leases', seeds: SEEDS, run });
});
