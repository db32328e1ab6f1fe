import assert from 'node:assert/strict';
import type { dwcp } from '#wire';
import { onWorld, SECOND_US, streamsOf, ups, type World } from './links-world.ts';

const MEGABYTE = 1e6;
/**
 * One stream reaches 100 MB/s and the network 650 MB/s, so a seventh stream helps and an eighth
 * does not.
 */
const LOAD = { laneBytesPerSec: 100 * MEGABYTE, wireBytesPerSec: 650 * MEGABYTE };

function startBoth(world: World): () => number {
  const a = world.start('a', ['b'], { streams: 'auto' });
  const b = world.start('b', ['a'], { streams: 'auto' });
  world.until(() => streamsOf(a) === 4 && streamsOf(b) === 4);
  return () => {
    assert.equal(streamsOf(a), streamsOf(b));
    return streamsOf(a);
  };
}

/** Returns the stream counts observed, sampled when no stream is half open. */
function watch(world: World, count: () => number, seconds: number): number[] {
  const counts: number[] = [];
  for (let passed = 0; passed < seconds; passed += 0.7) {
    world.run(0.7 * SECOND_US);
    counts.push(count());
  }
  return counts;
}

onWorld('a busy link adds streams while they raise throughput, and then settles', (world) => {
  const count = startBoth(world);
  world.network.loads.set('a', LOAD);
  const counts = watch(world, count, 6);
  assert.equal(Math.max(...counts), 8, `${counts}`);
  assert.equal(counts.at(-1), 7, `${counts}`);
});

onWorld(
  'streams are also added for traffic sent by the host that accepts the connections',
  (world) => {
    const count = startBoth(world);
    world.network.loads.set('b', LOAD);
    const counts = watch(world, count, 6);
    assert.equal(Math.max(...counts), 8, `${counts}`);
    assert.equal(counts.at(-1), 7, `${counts}`);
  },
);

onWorld('an idle link keeps its stream count', (world) => {
  const count = startBoth(world);
  assert.deepEqual([...new Set(watch(world, count, 5))], [4]);
});

onWorld('streams lost during tuning are reopened, and tuning continues', (world) => {
  const count = startBoth(world);
  world.network.loads.set('a', LOAD);
  world.run(1.4 * SECOND_US);
  world.network.resetNewest(3);
  world.run(8 * SECOND_US);
  assert.equal(count(), 7);
});

onWorld('the stream count stays between 1 and 64 whatever the peer requests', (world) => {
  const a = world.start('a', ['b'], { streams: 'auto' });
  const b = world.start('b', ['a'], { streams: 'auto' });
  world.until(() => streamsOf(a) === 4 && streamsOf(b) === 4);
  const requestLaneChange = (laneRequest: dwcp.ILinkLaneWish): void => {
    for (let count = 0; count < 100; count += 1)
      ups(b)[0]?.send({ from: 'link', to: 'link', linkLaneWish: laneRequest });
    world.run(0.05 * SECOND_US);
  };
  requestLaneChange({ add: true });
  assert.deepEqual([streamsOf(a), streamsOf(b)], [64, 64]);
  for (let index = 0; index < 64; index += 1) requestLaneChange({ dropStreamIndex: index });
  assert.deepEqual([streamsOf(a), streamsOf(b)], [1, 1]);
  requestLaneChange({ dropStreamIndex: 99_999 });
  assert.deepEqual([a.reports.length, b.reports.length], [1, 1]);
});

onWorld('a link with a fixed stream count ignores a peer that requests another stream', (world) => {
  const [a, b] = [world.start('a', ['b']), world.start('b', ['a'])];
  world.until(() => streamsOf(a) === 3 && streamsOf(b) === 3);
  const envelope = { from: 'link', to: 'link', linkLaneWish: { add: true } };
  ups(b)[0]?.send(envelope);
  world.run(SECOND_US);
  assert.equal(streamsOf(a), 3);
});
