import assert from 'node:assert/strict';
import { test } from 'node:test';
import { awaitOwnLoopTurn } from '../../src/hypervisors/own-turn.ts';

test('tasks that become ready together run in order, each in its own event loop iteration', async () => {
  const seen: string[] = [];
  let turns = 0;
  const work = async (name: string): Promise<void> => {
    await awaitOwnLoopTurn();
    seen.push(`${name} in turn ${turns}`);
  };
  const count = (): void => {
    turns += 1;
    if (seen.length < 3) setImmediate(count);
  };
  setImmediate(count);
  await Promise.all(['a', 'b', 'c'].map(work));
  assert.deepEqual(seen, ['a in turn 1', 'b in turn 2', 'c in turn 3']);
});
