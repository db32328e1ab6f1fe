/** Which blocks stand for a guest's last writes, and when the samples of a stop still hold. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { VmHistory } from '../../src/ports/ownership/history.ts';
import type { VmOwnership } from '../../src/ports/ownership/types.ts';
import type { WrittenFile } from '../../src/ports/write-watch.ts';
import { WrittenBlocks } from '../../src/protocols/vmm/handover/written-blocks.ts';
import { samplesToFind } from '../../src/protocols/vms/boot-volumes.ts';
import { holdsOtherData, WRITTEN_BLOCKS_MAX } from '../../src/protocols/volumes/last-writes.ts';

const FILE = '/dev/drbd0';
const BLOCK = 4096;

function watching(format = 'raw', described: Partial<WrittenFile> = {}): WrittenBlocks {
  const blocks = new WrittenBlocks();
  const unwritten = { wasWritten: false, highestEndBytes: 0, thresholdBytes: 0 };
  const image = { drive: 'vda', file: FILE, format, backingFiles: [], isShared: false };
  blocks.onDescribed([{ file: FILE, isDevice: true, ...unwritten, ...described }], [image]);
  return blocks;
}

function write(blocks: WrittenBlocks, endBytes: number, thresholdBytes = 1): void {
  blocks.onExceeded({ file: FILE, thresholdBytes, excessBytes: endBytes - thresholdBytes });
}

test('the newest few written blocks are kept, each once', () => {
  const blocks = watching();
  for (let block = 1; block <= 100; block += 1) write(blocks, block * BLOCK);
  write(blocks, 98 * BLOCK + 512);
  const { offsets, areKnown } = blocks.lastWritesTo(FILE);
  assert.deepEqual(offsets.slice(0, 3), [98 * BLOCK, 99 * BLOCK, 97 * BLOCK]);
  assert.deepEqual([offsets.length, areKnown], [WRITTEN_BLOCKS_MAX, true]);
});

test('a threshold is set again only after a write, or if its event may have been lost', () => {
  const blocks = watching();
  assert.deepEqual([blocks.takeUnwatchedFiles(), blocks.takeUnwatchedFiles()], [[FILE], []]);
  write(blocks, BLOCK);
  assert.deepEqual(
    [blocks.takeUnwatchedFiles(), blocks.takeUnwatchedFiles(true)],
    [[FILE], [FILE]],
  );
});

test("the threshold of a growing image, of a local file, or of somebody else's is left alone", () => {
  const takenLater = watching();
  write(takenLater, 9 * BLOCK, 8 * BLOCK);
  const taken = watching('raw', { thresholdBytes: 8 * BLOCK });
  const local = watching('raw', { isDevice: false });
  for (const blocks of [watching('qcow2'), taken, takenLater, local]) {
    assert.deepEqual(blocks.takeUnwatchedFiles(true), []);
    assert.equal(blocks.needsDescriptions, blocks !== local);
  }
});

test('of writes that no agent saw, only the highest is known, and not as a recent one', () => {
  assert.deepEqual(watching().lastWritesTo(FILE), { offsets: [], areKnown: true });
  const blocks = watching('raw', { wasWritten: true, highestEndBytes: 5 * BLOCK });
  assert.deepEqual(blocks.lastWritesTo(FILE), { offsets: [4 * BLOCK], areKnown: false });
});

test('a block that another VM is writing to proves no difference', () => {
  assert.equal(holdsOtherData([1], ['a', 'b'], ['a', 'c']), false);
  assert.equal(holdsOtherData([0, 1], ['a', 'b'], ['a', 'c']), true);
});

test('the samples of a stop hold on other hosts until the VM may have run again', () => {
  const lastWrites = [{ file: FILE, offsets: [0], digests: ['d'] }];
  const record = { host: 'a', revision: 7, volumes: [], backing: [], provenShared: [], lastWrites };
  const history = { revision: 7, ranEpoch: 3 } as VmHistory;
  const start = { host: 'b', ownership: null, history, currentAt: 6, exclusiveFiles: [FILE] };
  const owned = (owner: string, epoch: number, type = 'registered') => ({
    ownership: { owner, epoch, by: { type } } as VmOwnership,
  });
  const holds = (change: object): boolean =>
    samplesToFind({ ...start, ...change }, record).length > 0;
  assert.deepEqual([{}, owned('b', 4), owned('a', 3)].map(holds), [true, true, true]);
  const voiding = [
    { host: 'a' },
    { history: { ...history, revision: 8 } },
    { currentAt: 7 },
    { exclusiveFiles: [] },
    owned('a', 4),
    owned('b', 5, 'claimed'),
  ];
  assert.deepEqual(voiding.filter(holds), []);
});
