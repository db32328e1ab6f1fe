import assert from 'node:assert/strict';
import { test } from 'node:test';
import { untilEqual } from '../util/until.ts';
import { assertEqualMemory, MIB, pairUp, someKeys, transferPages } from './bulk-pair.ts';

test('an idle link frees its buffers at both ends, and carries the next transfer intact', async (t) => {
  const pair = await pairUp({ streams: 2, keys: someKeys() });
  t.after(pair.close);
  const bufferBytes = () => [pair.source, pair.target].map((link) => link.counters().stagingBytes);
  assertEqualMemory(await transferPages(pair, 16 * MIB));
  assert.ok(bufferBytes().every((bytes) => bytes > 0));
  await untilEqual(bufferBytes, [0, 0], 'the buffers to be freed');
  assertEqualMemory(await transferPages(pair, 16 * MIB, undefined, 44));
});
