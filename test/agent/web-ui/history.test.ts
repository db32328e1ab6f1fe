import assert from 'node:assert/strict';
import { test } from 'node:test';
import { TrafficHistory } from '../../../src/agent/web-ui/history.ts';
import { FakeNode } from '../fake-node.ts';

test('the history keeps only the last hour of samples, in columns of equal length', () => {
  const node = new FakeNode();
  const history = new TrafficHistory(node);
  for (let turn = 0; turn < 800; turn += 1) {
    node.peerList = node.peerList.map((peer) => ({ ...peer, wireBytesSent: turn * 1000 }));
    history.sample();
  }
  history.close();
  const columns = history.columns();
  assert.deepEqual(
    Object.values(columns).map(({ length }) => length),
    [720, 720, 720, 720, 720],
  );
  assert.equal(columns.moves.at(-1), 1);
  assert.equal(columns.dirtyBytesPerSec.at(-1), 100);
  assert.ok((columns.sentBytesPerSec.at(-1) ?? 0) > 0);
  assert.ok(columns.receivedBytesPerSec.every((rate) => rate === 0));
});
