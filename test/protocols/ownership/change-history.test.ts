import assert from 'node:assert/strict';
import { test } from 'node:test';
import { FORGOTTEN_LIMITS } from '../../../src/protocols/ownership/collections/forgotten.ts';
import {
  ChangeHistory,
  HISTORY_LIMITS,
} from '../../../src/protocols/ownership/collections/history.ts';

/** The two quiet keys change at the positions 1 and 2, and `quiet/a` again at the very end. */
function historyAfter(count: number, keyOf: (index: number) => string) {
  const history = new ChangeHistory(0);
  const busyKeys = Array.from({ length: HISTORY_LIMITS.changes + count }, (_, at) => keyOf(at));
  for (const key of ['quiet/a', 'mixed/quiet', ...busyKeys, 'quiet/a'])
    history.add({ key, current: null, at: history.position + 1 });
  return (after: number, prefix: string) => history.after(after, prefix)?.length ?? 'compacted';
}

test('a watch resumes unless a change of its own documents was dropped', () => {
  const resume = historyAfter(10, () => 'mixed/busy');
  assert.equal(resume(1, 'quiet/'), 1);
  assert.equal(resume(2, 'mixed/q'), 0);
  assert.equal(resume(1, 'mixed/q'), 'compacted');
  assert.equal(resume(2, 'mixed/'), 'compacted');
});

test('once too many keys were dropped, a watch fails rather than skips', () => {
  const manyKeys = historyAfter(FORGOTTEN_LIMITS.keys + 10, (index) => `mixed/${index}`);
  assert.equal(manyKeys(1, 'quiet/'), 1);
  assert.equal(manyKeys(1, 'mixed/q'), 'compacted');
  const count = FORGOTTEN_LIMITS.keys + FORGOTTEN_LIMITS.collections + 10;
  assert.equal(historyAfter(count, (index) => `${index}/a`)(1, 'mixed/'), 'compacted');
});
