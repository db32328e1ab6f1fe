import assert from 'node:assert/strict';
import { stat } from 'node:fs/promises';
import { mock, test } from 'node:test';
import { awaitOwnEventLoopTurn } from '../../src/hypervisors/host/own-turn.ts';

test('tasks that become ready together run in order, each in its own event loop iteration', async () => {
  const seen: string[] = [];
  let turns = 0;
  const work = async (name: string): Promise<void> => {
    await awaitOwnEventLoopTurn();
    seen.push(`${name} in turn ${turns}`);
  };
  const count = (): void => {
    turns += 1;
    if (seen.length < 3) setImmediate(count);
  };
  setImmediate(count);
  await Promise.all(['a', 'b', 'c'].map(work));
  assert.deepEqual(seen, ['a in turn 2', 'b in turn 3', 'c in turn 4']);
});

test('a timer that falls due during an I/O callback fires before awaitOwnEventLoopTurn() resolves', async () => {
  await stat('.');
  const heartbeat = mock.fn();
  setTimeout(heartbeat, 1);
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 5);
  await awaitOwnEventLoopTurn();
  assert.equal(heartbeat.mock.callCount(), 1);
});
