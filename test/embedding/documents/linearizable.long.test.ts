import assert from 'node:assert/strict';
import { test } from 'node:test';
import { checkHistory } from './history.ts';

for (const changesEngine of [false, true]) {
  const engines = changesEngine ? 'while the engine changes' : 'under Raft';
  test(`calls on documents are linearizable under faults, ${engines}`, async () => {
    const runs = [];
    for (let seed = 2; seed < 10; seed += 1) runs.push(await checkHistory({ seed, changesEngine }));
    assert.ok(runs.filter(({ answered }) => answered > 100).length > runs.length / 2);
    assert.equal(
      runs.some(({ lastEra }) => lastEra > 2),
      changesEngine,
    );
  });
}
