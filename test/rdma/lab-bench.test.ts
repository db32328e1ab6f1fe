/** Runs the RDMA benchmark at its small size in the lab's guest. It checks counts, not speed. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { rdmaBench } from '../../bench/rdma.ts';
import { NO_RDMA } from './device.ts';

const timeout = 240_000;

test('the RDMA benchmark writes a complete result with consistent counts', {
  timeout,
  skip: NO_RDMA,
}, async () => {
  const lines: string[] = [];
  const document = await rdmaBench.run({ quick: true, onProgress: (line) => lines.push(line) });
  assert.ok(lines.length > 0, 'a run that takes long says where it is');
  const compared = document.results.filter(({ peers }) => peers.length > 0);
  assert.ok(compared.some(({ unit }) => unit === 'bytes/s'));
  for (const result of compared) {
    assert.ok(result.ours.median > 0, `${result.case}: nothing measured`);
    for (const peer of result.peers) assert.ok(peer.ratio.median > 0, `no ratio to ${peer.name}`);
    assert.deepEqual(
      result.targets.filter(({ met }) => !met),
      [],
      result.case,
    );
  }
  assert.deepEqual(JSON.parse(JSON.stringify(document)), document);
});
