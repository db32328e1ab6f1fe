import assert from 'node:assert/strict';
import { test } from 'node:test';
import { foldDigests, unfoldDigests } from '../../src/protocols/migration/equal-digests.ts';

const equal = (): Uint8Array => Uint8Array.from({ length: 40 }, (_, at) => at % 8);

test('equal digests go as one, and come back as they were', () => {
  const { digests, equalPages = 0 } = foldDigests(equal());
  assert.deepEqual([digests.length, unfoldDigests(digests, equalPages)], [8, equal()]);
});

test('no byte that differs is folded away', () => {
  for (const at of equal().keys()) {
    const digests = equal().fill(99, at, at + 1);
    assert.deepEqual(foldDigests(digests), { digests });
  }
});

test('a peer cannot make a block of any size', () => {
  assert.equal(unfoldDigests(new Uint8Array(8), 2 ** 32 - 1).length, 0);
  assert.equal(unfoldDigests(new Uint8Array(0), 2).length, 0);
});
