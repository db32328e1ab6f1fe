/**
 * Snapshots are taken at the right log position, sent in chunks, and resumed after an interruption.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Snapshot } from '../../../src/protocols/raft/data.ts';
import { founder } from '../../../src/protocols/raft/fresh.ts';
import { createRaft } from '../../../src/protocols/raft/raft.ts';
import type { Effect, Input, Timed } from '../../../src/protocols/raft/types.ts';
import type { Network } from './network.ts';
import { followersOf, SECOND, statusOf, withLeader } from './scenes.ts';
import type { TestHost } from './test-host.ts';

/**
 * Sets up a follower that is still cut off, and so far behind that the entries it needs are
 * compacted everywhere.
 */
function withStraggler(): { network: Network; leader: TestHost; straggler: TestHost } {
  const { network, leader } = withLeader({ limits: { snapshotChunkBytes: 2 } });
  const [straggler] = followersOf(network, leader);
  assert.ok(straggler !== undefined);
  network.isolate(straggler.id);
  for (let count = 0; count < 30; count += 1) {
    network.propose(leader.id, Uint8Array.of(count));
    network.run(20_000);
  }
  network.run(200_000);
  assert.ok(statusOf(leader).firstIndex > statusOf(straggler).lastIndex + 1);
  return { network, leader, straggler };
}

function chunksTo(network: Network, id: number, from = 0): readonly number[] {
  return network.carried
    .slice(from)
    .flatMap((message) =>
      message.type === 'snapshotChunk' && message.to === id ? [message.offset] : [],
    );
}

/** Runs until about half of the snapshot is durable at the straggler. */
function halfWay(network: Network, straggler: TestHost): void {
  network.cut.clear();
  assert.ok(network.run(SECOND, () => straggler.disk.receivedBytes >= 20));
}

test('large entries are compacted by their size, at the same index on every replica', () => {
  const { network, leader } = withLeader({ limits: { snapshotEveryEntries: 1000 } });
  for (let count = 0; count < 30; count += 1) {
    network.propose(leader.id, new Uint8Array(150).fill(count));
    network.run(20_000);
  }
  network.run(200_000);
  for (const host of network.hosts.values()) {
    const { firstIndex, lastIndex, snapshot } = statusOf(host);
    assert.equal(snapshot.index, statusOf(leader).snapshot.index);
    assert.ok(lastIndex - snapshot.index < 4, 'four entries exceed snapshotEveryBytes');
    assert.equal(firstIndex, snapshot.index, 'only one entry fits into keptTailBytes');
  }
});

test('replicas take snapshots at the same indices, with identical bytes', () => {
  const { network, leader } = withLeader();
  for (let count = 0; count < 30; count += 1) {
    network.propose(leader.id, Uint8Array.of(count));
    network.run(20_000);
  }
  network.run(200_000);
  const names = [...network.hosts.values()].map((host) => {
    const { index, digest } = statusOf(host).snapshot;
    return `${index}:${digest}`;
  });
  assert.equal(new Set(names).size, 1);
  assert.equal(statusOf(leader).snapshot.index % 8, 0);
  const { firstIndex, snapshot } = statusOf(leader);
  assert.equal(firstIndex, snapshot.index - 1, 'two entries are kept below it');
});

test('a lagging follower receives the snapshot chunks in order, and then the log', () => {
  const { network, leader, straggler } = withStraggler();
  network.cut.clear();
  network.run(2 * SECOND);
  const offsets = chunksTo(network, straggler.id);
  assert.deepEqual(
    offsets,
    [...offsets].sort((a, b) => a - b),
  );
  assert.equal(new Set(offsets).size, offsets.length, 'none twice');
  assert.equal(statusOf(straggler).commitIndex, statusOf(leader).commitIndex);
  assert.deepEqual(straggler.machine, leader.machine);
});

test('a new leader resumes a snapshot transfer where the previous leader stopped', () => {
  const { network, leader, straggler } = withStraggler();
  halfWay(network, straggler);
  leader.crash(0);
  const before = network.carried.length;
  assert.ok(network.run(3 * SECOND, () => network.leader !== null && network.leader !== leader));
  network.run(2 * SECOND);
  const offsets = chunksTo(network, straggler.id, before);
  assert.ok((offsets[0] ?? 0) >= 20, `went on at ${offsets[0]}`);
  assert.equal(statusOf(straggler).snapshot.digest, straggler.disk.restored().snapshot.digest);
  assert.deepEqual(straggler.machine, network.leader?.machine);
});

test('a lagging follower that restarts resumes the snapshot transfer from what is on its disk', () => {
  const { network, leader, straggler } = withStraggler();
  halfWay(network, straggler);
  straggler.crash(0);
  network.run(50_000);
  const before = network.carried.length;
  network.boot(straggler.id);
  network.run(2 * SECOND);
  const offsets = chunksTo(network, straggler.id, before);
  assert.ok((offsets[0] ?? 0) >= 20, `went on at ${offsets[0]}`);
  assert.deepEqual(straggler.machine, leader.machine);
});

test('a snapshot that is being read is kept after a newer one is taken, and deleted once unused', () => {
  const { network, leader, straggler } = withStraggler();
  halfWay(network, straggler);
  const { index } = statusOf(leader).snapshot;
  network.isolate(straggler.id);
  for (let count = 0; count < 10; count += 1) {
    network.propose(leader.id, Uint8Array.of(count));
    network.run(10_000);
  }
  assert.ok(statusOf(leader).snapshot.index > index);
  assert.equal(leader.disk.files.length, 2, 'the one being sent and the newest');
  assert.ok(statusOf(leader).firstIndex <= index + 1, 'with the entries that follow it');
  network.cut.clear();
  network.run(2 * SECOND);
  assert.equal(statusOf(straggler).commitIndex, statusOf(leader).commitIndex);
  assert.equal(leader.disk.files.length, 1);
});

test('snapshot data that does not match its digest is discarded and requested again', () => {
  const { network, leader, straggler } = withStraggler();
  halfWay(network, straggler);
  straggler.disk.corruptReceived();
  network.run(3 * SECOND);
  const zeros = chunksTo(network, straggler.id).filter((offset) => offset === 0);
  assert.equal(zeros.length, 2, 'it began again once');
  assert.deepEqual(straggler.machine, leader.machine);
});

test('a leader whose snapshot is corrupted on disk sends the newest snapshot instead', () => {
  const { network, leader, straggler } = withStraggler();
  halfWay(network, straggler);
  network.isolate(straggler.id);
  const { index } = statusOf(leader).snapshot;
  leader.disk.corruptFiles();
  for (let count = 0; count < 10; count += 1) {
    network.propose(leader.id, Uint8Array.of(count));
    network.run(20_000);
  }
  assert.ok(statusOf(leader).snapshot.index > index);
  network.cut.clear();
  network.run(3 * SECOND);
  assert.ok(statusOf(straggler).snapshot.index > index);
  assert.deepEqual(straggler.machine, leader.machine);
});

test('an installed snapshot is kept until a slow state machine has loaded it, even if a newer one arrives', () => {
  const restored = founder([1, 2, 3]);
  const raft = createRaft({ id: 1, restored, random: { below: () => 0 } });
  const snapshotOf = (index: number): Snapshot => ({
    index,
    term: 1,
    sizeBytes: 1,
    digest: `of ${index}`,
    configuration: restored.snapshot.configuration,
  });
  /** Returns an input's effects, with disk writes completing at once. */
  const step = (input: Timed<Input>): readonly Effect[] => {
    const effects = raft.step(input);
    return effects.flatMap((effect) => {
      const isWrite = effect.type === 'persist' || effect.type === 'persistSnapshotChunk';
      const { nowUs } = input;
      return isWrite ? step({ type: 'persisted', token: effect.token, nowUs }) : [effect];
    });
  };
  const install = (index: number): readonly Effect[] => {
    const snapshot = snapshotOf(index);
    const header = { from: 2, to: 1, term: 1, round: 1, snapshot } as const;
    const data = Uint8Array.of(index);
    step({ type: 'message', message: { type: 'snapshotOffer', ...header }, nowUs: 1 });
    step({
      type: 'message',
      message: { type: 'snapshotChunk', ...header, offset: 0, data },
      nowUs: 1,
    });
    return step({ type: 'snapshotVerified', digest: snapshot.digest, ok: true, nowUs: 1 });
  };
  const discarded = (effects: readonly Effect[]): readonly number[] =>
    effects.flatMap((effect) => (effect.type === 'discardSnapshot' ? [effect.snapshot.index] : []));
  step({ type: 'start', nowUs: 0 });
  install(8);
  const second = install(16);
  assert.ok(second.some(({ type }) => type === 'restore'));
  assert.deepEqual(discarded(second), []);
  assert.deepEqual(discarded(step({ type: 'applied', index: 8, nowUs: 2 })), [8]);
  assert.deepEqual(discarded(step({ type: 'applied', index: 16, nowUs: 3 })), []);
});
