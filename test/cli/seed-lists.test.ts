import assert from 'node:assert/strict';
import { test } from 'node:test';
import { parseSeeds } from '../../src/cli/sim/seeds.ts';

test('a list of seeds and ranges gives each seed once, in its order', () => {
  assert.deepEqual(parseSeeds('7'), [7]);
  assert.deepEqual(parseSeeds('9,2..4,3,1'), [9, 2, 3, 4, 1]);
});

test('a list with an empty or a malformed part, or too many seeds in all, is refused', () => {
  for (const text of ['', '1,', '1,,2', '1,4..2', '1,x', '0,1..10000000'])
    assert.throws(() => parseSeeds(text), { code: 'ERR_DWCP_USAGE' }, text);
});
