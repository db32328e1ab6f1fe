import assert from 'node:assert/strict';
import { test } from 'node:test';
import { printable } from '../../src/util/printable.ts';

test('foreign text loses what commands a terminal or reorders a line, and keeps any script', () => {
  assert.equal(printable('a\x1b[2J\x9b\n\u2028\u202eb\ud800'), 'a?[2J????b?');
  const ordinary = 'été שלום 👩\u200d💻';
  assert.equal(printable(ordinary), ordinary);
});
