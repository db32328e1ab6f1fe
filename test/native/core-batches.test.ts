/** Tests the rules for page batches and refusals in isolation from the engine. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PageBatches, RefusalLog } from '../../src/native.ts';

/** Pages 1 and 2 are in chunk 1, and the receiver may refuse both. */
function sent(isZeroCopy = false): PageBatches {
  const batches = new PageBatches(8);
  batches.add([1, 2], 0);
  if (isZeroCopy) batches.beginZeroCopy();
  assert.deepEqual(batches.take(4), [1, 2]);
  batches.built(2, 1);
  return batches;
}

test('a batch completes only after the pages that the receiver refused were resent without zero-copy', () => {
  const batches = sent();
  batches.released(2, 2);
  batches.told(1);
  assert.equal(batches.takeWrittenChunks(1), 0, 'the acknowledgement overtook the refusal');
  assert.deepEqual([batches.refused(1, [2]), batches.refused(1, [2])], [[2], []]);
  assert.ok(!batches.mayWriteZeroCopy());
  assert.deepEqual([batches.take(4), batches.isResend()], [[2], true]);
  batches.built(0, 2);
  assert.deepEqual([batches.takeWrittenChunks(1), batches.takeWrittenChunks(2)], [0, 1]);
});

test("a peer's list of refused pages is rejected if it has a page outside the region, or more pages than were sent", () => {
  assert.equal(sent().refused(1, [8]), null);
  assert.equal(sent().refused(1, [1, 2, 3]), null);
  assert.deepEqual(sent().refused(2 ** 40, [1]), []);
});

test('a page queued again waits for its earlier zero-copy write, and can use zero-copy only after that batch completes', () => {
  const batches = sent(true);
  batches.add([2], 1);
  assert.ok(!batches.hasWork());
  assert.throws(() => batches.take(1), /only when pages are queued/);
  batches.endZeroCopy();
  assert.ok(batches.hasWork());
  assert.throws(() => batches.beginZeroCopy(), /not in flight in another chunk/);
  assert.equal(batches.takeWrittenChunks(1), 1);
  assert.ok(batches.mayWriteZeroCopy());
});

test('a batch starts before the previous batch completes only if all its page numbers are higher', () => {
  const batches = new PageBatches(2 ** 20);
  for (const pages of [[1, 70_000], [], [70_001], [70_001]]) batches.add(pages, 0);
  assert.deepEqual([batches.take(4), batches.take(4)], [[1, 70_000], [70_001]]);
  assert.ok(!batches.hasWork());
  batches.built(0, 2);
  assert.equal(batches.takeWrittenChunks(2), 0, 'the first batch is not in a chunk yet');
  batches.built(0, 2);
  assert.deepEqual([batches.takeWrittenChunks(2), batches.take(4)], [3, [70_001]]);
});

test('while zero-copy writes are in flight, the next batch starts only if all its page numbers are higher', () => {
  const batches = sent(true);
  for (const page of [3, 1]) batches.add([page], 1);
  batches.beginZeroCopy();
  assert.deepEqual(batches.take(4), [3]);
  batches.built(1, 2);
  assert.ok(!batches.hasWork(), 'page 1 is still being written');
});

test('the receiver repeats its list of refused pages until acknowledged, and accepts a late acknowledgement', () => {
  const log = new RefusalLog();
  log.add(5);
  for (let turn = 0; turn < 2; turn += 1) {
    assert.deepEqual([log.tell(), log.tell()], [{ first: 1, pages: [5] }, null]);
    for (let tick = 0; tick < 25; tick += 1) log.tick();
  }
  assert.deepEqual([log.confirm(2), log.confirm(1), log.tell()], [false, true, null]);
});
