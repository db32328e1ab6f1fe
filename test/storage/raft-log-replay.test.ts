import assert from 'node:assert/strict';
import { test } from 'node:test';
import { founder } from '../../src/raft.ts';
import type { Batch } from '../../src/storage/raft-log/formats/batch-format.ts';
import { LogReplayer } from '../../src/storage/raft-log/replay.ts';

test("replay ignores a local snapshot that the leader's snapshot superseded while it was being saved", () => {
  const { snapshot } = founder([1, 2, 3]);
  const replay = new LogReplayer({
    last: snapshot,
    commit: 0,
    snapshot,
    compacted: null,
    lastLostPosition: null,
  });
  const records: Batch['records'] = [
    { type: 'snapshot', snapshot: { ...snapshot, index: 10, term: 1 }, replacesLog: true },
    { type: 'snapshot', snapshot: { ...snapshot, index: 2, term: 1 }, replacesLog: false },
  ];
  const header = { last: { index: 10, term: 1 }, commit: 10 };
  replay.take({ header, records, end: 0 } as Batch, 'segment');
  assert.deepEqual([replay.snapshot.index, replay.entries('segment')], [10, []]);
});
