/**
 * Runs the production rules for zero-copy writes on simulated queue pairs. Each planted bug must be
 * caught.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { RdmaPaths } from '../../sim/checkers/rdma/paths.ts';
import { calmPlan, checkDeterminism, type SimHost, simulate, World } from '../../sim/index.ts';
import { VersionedMemory } from '../../sim/rdma/memory.ts';
import { RdmaNic } from '../../sim/rdma/nic.ts';
import { QueuePair, type QueuePairEvent, type Work } from '../../sim/rdma/queue-pair.ts';
import {
  flushes,
  mayModify,
  mayPostReceive,
  mayPostSend,
  type QueuePairState,
  responds,
} from '../../sim/rdma/queue-pair-state.ts';
import type { RdmaRegion } from '../../sim/rdma/region.ts';
import { rdmaScenario } from '../../sim/scenarios/rdma.ts';
import { LinkSendCore, PageBatches } from '../../src/native.ts';
import { assertFound, planted } from './planted.ts';

const SEEDS = 300;

test('a simulated queue pair makes only the state transitions that the verbs API allows', () => {
  const states = ['RESET', 'INIT', 'RTR', 'RTS', 'SQD', 'SQE', 'ERROR'] as const;
  const legal: Readonly<Record<QueuePairState, string>> = {
    RESET: 'RESET INIT ERROR',
    INIT: 'RESET INIT RTR ERROR',
    RTR: 'RESET RTS ERROR',
    RTS: 'RESET RTS SQD ERROR',
    SQD: 'RESET RTS SQD ERROR',
    SQE: 'RESET RTS ERROR',
    ERROR: 'RESET ERROR',
  };
  const which = (may: (state: QueuePairState) => boolean): string => states.filter(may).join(' ');
  for (const from of states)
    assert.equal(
      which((to) => mayModify(from, to)),
      legal[from],
      from,
    );
  assert.equal(which(mayPostSend), 'RTS SQD SQE ERROR');
  assert.equal(which(mayPostReceive), 'INIT RTR RTS SQD SQE ERROR');
  assert.equal(which(responds), 'RTR RTS SQD SQE');
  assert.equal(which(flushes), 'SQE ERROR');
});

interface Wired {
  readonly world: World;
  readonly ours: QueuePair;
  readonly theirs: QueuePair;
  readonly from: RdmaRegion;
  readonly to: RdmaRegion;
  readonly received: QueuePairEvent[];
  readonly told: QueuePairEvent[];
}

function wired(): Wired {
  const world = new World({ seed: 1, plan: calmPlan, hosts: ['host-0', 'host-1'], clients: [] });
  const [a, b] = world.hosts as [SimHost, SimHost];
  const observer = { left: () => {}, placed: () => {} };
  const wire = { lastArrivalUs: 0 };
  const ours = new QueuePair(a, 1, observer, wire);
  const theirs = new QueuePair(b, 2, observer, wire);
  const received: QueuePairEvent[] = [];
  const told: QueuePairEvent[] = [];
  ours.onEvent = (event) => told.push(event);
  theirs.onEvent = (event) => received.push(event);
  for (const [pair, peer] of [
    [ours, theirs],
    [theirs, ours],
  ] as const) {
    pair.toInit();
    pair.toRtr(peer);
    pair.toRts();
  }
  const region = (): RdmaRegion => ({
    memory: new VersionedMemory(8),
    session: 1,
    isRegistered: true,
  });
  return { world, ours, theirs, from: region(), to: region(), received, told };
}

const chunk = ({ from, to }: Wired, seq: number, pages: readonly number[]): Work[] => [
  ...pages.map((page) => ({ type: 'write', from, to, page, seq }) as const),
  { type: 'ring', seq, pages, versions: pages.map((page) => from.memory.read(page)) },
];

const typesOf = (events: readonly QueuePairEvent[]): string[] =>
  events.map((event) => (event.type === 'completed' ? event.status : event.type));

test('pages are already in memory when the doorbell that follows them is received', () => {
  const pair = wired();
  const { world, ours, theirs, from, to, received, told } = pair;
  from.memory.write(3, 7);
  from.memory.write(4, 8);
  theirs.postReceive();
  theirs.onEvent = (event) => {
    received.push(event);
    assert.deepEqual([to.memory.read(3), to.memory.read(4)], [7, 8]);
  };
  ours.postSend(chunk(pair, 1, [3, 4]));
  world.run(1_000_000);
  assert.deepEqual(typesOf(received), ['rung']);
  assert.deepEqual(typesOf(told), ['ok']);
});

test('without a posted receive the sender waits, retries and finally fails', () => {
  const pair = wired();
  const { world, ours, theirs, received, told } = pair;
  ours.postSend(chunk(pair, 1, [0]));
  world.run(5_000);
  theirs.postReceive();
  world.run(100_000);
  assert.deepEqual(typesOf(received), ['rung']);
  ours.postSend(chunk(pair, 2, [1]));
  ours.postSend(chunk(pair, 3, [2]));
  world.run(2_000_000);
  assert.deepEqual(typesOf(told), [
    ...['ok', 'receiverNotReady', 'broken', 'flushed', 'flushed', 'flushed'],
  ]);
  assert.equal(ours.state, 'ERROR');
});

test('a write sent before its queue pair failed still arrives, unless the remote queue pair has failed too', () => {
  const late = wired();
  late.from.memory.write(5, 9);
  late.ours.postSend(chunk(late, 1, [5]));
  late.ours.toError();
  late.world.run(1_000_000);
  assert.deepEqual(typesOf(late.told), ['flushed', 'flushed', 'flushed']);
  assert.equal(late.to.memory.read(5), 9);

  const drained = wired();
  drained.from.memory.write(5, 9);
  drained.ours.postSend(chunk(drained, 1, [5]));
  drained.ours.toError();
  drained.theirs.toError();
  drained.world.run(1_000_000);
  assert.equal(drained.to.memory.read(5), 0);
  assert.deepEqual(typesOf(drained.received), ['flushed']);
});

test('a write with a revoked key fails both queue pairs and changes no memory', () => {
  const pair = wired();
  pair.from.memory.write(0, 3);
  pair.to.isRegistered = false;
  pair.ours.postSend(chunk(pair, 1, [0]));
  pair.world.run(1_000_000);
  assert.equal(typesOf(pair.told)[0], 'accessError');
  assert.deepEqual([pair.ours.state, pair.theirs.state], ['ERROR', 'ERROR']);
  assert.equal(pair.to.memory.read(0), 0);
});

test('a long network partition exhausts the retries, and a short one does not', () => {
  const pair = wired();
  pair.theirs.postReceive();
  pair.world.network.cut([0], false, 1);
  pair.ours.postSend(chunk(pair, 1, [0]));
  pair.world.run(100_000);
  pair.world.network.cut([0], false, -1);
  pair.world.run(500_000);
  assert.deepEqual(typesOf(pair.told), ['ok']);
  pair.world.network.cut([0], false, 1);
  pair.ours.postSend(chunk(pair, 2, [0]));
  pair.world.run(2_000_000);
  assert.equal(typesOf(pair.told)[1], 'retriesExhausted');
});

test('VMs migrate over simulated RDMA without a violation, and a seed gives the same run twice', () => {
  let migratedCount = 0;
  for (let seed = 1; seed <= 100; seed += 1) {
    const { violation, sometimes } = simulate(rdmaScenario(), { seed });
    assert.equal(violation, null, `seed ${seed}`);
    migratedCount += sometimes['a guest moved'] ?? 0;
  }
  assert.ok(migratedCount > 300, `${migratedCount} moves`);
  const { equal, difference } = checkDeterminism(rdmaScenario(), { seed: 5 });
  assert.ok(equal, JSON.stringify(difference));
});

/**
 * Plants a bug and runs seeds until this checker finds it, with a message that matches `pattern`.
 */
function assertCaught<T extends object, K extends keyof T>(
  checker: string,
  pattern: RegExp,
  owner: T,
  method: K,
  make: (original: T[K]) => T[K],
): void {
  const run = (seed: number) => simulate(rdmaScenario(), { seed });
  planted(owner, method, make, () => assertFound({ checker, pattern, seeds: SEEDS, run }));
}

/** Disables a checker that would otherwise catch a bug before the one under test does. */
function muted<T extends object>(owner: T, method: keyof T, run: () => void): void {
  planted(owner, method, () => (() => {}) as never, run);
}

test('the checkers catch a round that counts as delivered as soon as it is sent', () => {
  assertCaught(
    'rdma-landings',
    /counts as landed/,
    LinkSendCore.prototype,
    'cumulative',
    () => LinkSendCore.prototype.lastSeq,
  );
});

test('the checkers catch a sender that ignores its flow-control credit', () => {
  assertCaught(
    'rdma-credits',
    /beyond a window/,
    LinkSendCore.prototype,
    'mayStage',
    () => () => true,
  );
});

test('the checkers catch a memory region that is released while the NIC still has work on it', () => {
  assertCaught('rdma-regions', /given back/, RdmaNic.prototype, 'destroy', () => () => {});
});

test('two checkers each catch a chunk that is resent on another path as soon as the local queue pair fails', () => {
  const plant = (checker: string, pattern: RegExp): void =>
    assertCaught(checker, pattern, LinkSendCore.prototype, 'bind', () => () => {});
  plant('rdma-paths', /after its own copy/);
  muted(RdmaPaths.prototype, 'placed', () => plant('rdma-writes', /over something newer/));
});

test('the checkers catch a round that starts before the NIC has finished the previous round', () => {
  muted(PageBatches.prototype, 'endZeroCopy', () => {
    assertCaught(
      'rdma-paths',
      /came after chunk/,
      PageBatches.prototype,
      'beginZeroCopy',
      () => () => {},
    );
  });
});

test('a memory key that outlives its session is caught through a late write', () => {
  muted(RdmaNic.prototype, 'destroy', () => {
    assertCaught(
      'rdma-writes',
      /after it was revoked/,
      RdmaNic.prototype,
      'deregister',
      () => (_key, done) => done(),
    );
  });
});
