/** The engine's threads: how many a host gets, when they start, and the time under their lock. */
import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import { test } from 'node:test';
import { defaultThreadLimit } from '../../src/transports/native-bulk.ts';
import { until } from '../util/until.ts';
import { assertEqualMemory, MIB, pairUp, someKeys, transferPages } from './bulk-pair.ts';

/** The nanoseconds that each thread of this name has run. */
function runTimesOf(name: string): readonly number[] {
  const read = (task: string, file: string) =>
    readFileSync(`/proc/self/task/${task}/${file}`, 'utf8');
  return readdirSync('/proc/self/task').flatMap((task) => {
    try {
      return read(task, 'comm') === `${name}\n`
        ? [Number.parseInt(read(task, 'schedstat'), 10)]
        : [];
    } catch {
      return []; // The thread has ended.
    }
  });
}

/** A thread names itself once it runs. Both ends of a pair are in this process. */
const hasThreads = (name: string, perEnd: number): Promise<unknown> =>
  until(() => runTimesOf(name).length === 2 * perEnd, `each end has ${perEnd} of ${name}`);

test('the thread limit is all cores on a small host, and half of them, up to 16, on a large one', () => {
  assert.deepEqual([1, 2, 4, 8, 12, 32, 128].map(defaultThreadLimit), [1, 2, 4, 4, 6, 16, 16]);
});

test('on 128 cores, I/O threads are started as streams are added, up to the limit', async (t) => {
  const pair = await pairUp({ streams: 0, threads: defaultThreadLimit(128), keys: someKeys() });
  t.after(() => pair.close());
  await hasThreads('dwcp-io', 1);
  for (let streams = 1; streams <= 20; streams += 1) {
    await pair.redial();
    await hasThreads('dwcp-io', Math.min(streams, 16));
  }
  assertEqualMemory(await transferPages(pair, 32 * MIB));
  assert.deepEqual(runTimesOf('dwcp-encode'), []);
});

test('encoding threads are started on demand, up to the limit', async (t) => {
  const pair = await pairUp({ streams: 2, threads: 3 });
  t.after(() => pair.close());
  pair.source.setCodecPolicy({ kind: 'fixed', codec: 'lz4', level: 1 });
  await until(() => runTimesOf('dwcp-encode').length === 1, 'an idle link has one encoder');
  let transferId = 0;
  await until(async () => {
    transferId += 1;
    assertEqualMemory(await transferPages(pair, 32 * MIB, () => {}, transferId));
    return runTimesOf('dwcp-encode').length === 3;
  }, 'the transfers started the others');
});

test('the measured lock time grows with a transfer, and excludes encryption and copying', async (t) => {
  const pair = await pairUp({ streams: 2, keys: someKeys(), chunkBytes: MIB });
  t.after(() => pair.close());
  const heldMs = () => (pair.dialling.lockHeldMs?.() ?? 0) + (pair.listening.lockHeldMs?.() ?? 0);
  const beforeMs = heldMs();
  await transferPages(pair, 128 * MIB);
  const lockedMs = heldMs() - beforeMs;
  const workedMs = runTimesOf('dwcp-io').reduce((sum, ns) => sum + ns / 1e6, 0);
  assert.ok(lockedMs > 0 && lockedMs < workedMs / 2, `${lockedMs} of ${workedMs} ms`);
});
