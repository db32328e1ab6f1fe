/** Verification with runs of digests finds what a comparison page by page would find. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { dwcp } from '#wire';
import { decodeDigests, encodeDigests } from '../../src/actors/migration/digest-wire.ts';
import { type DigestRun, type Digests, PAGE_DIGEST_BYTES } from '../../src/ports/memory.ts';
import {
  compactDigestRun,
  expandDigests,
  forEachDifference,
  perPageDigestRun,
  takeDigestRun,
  totalPageCount,
} from '../../src/protocols/migration/digest-runs.ts';
import { DIGEST_BLOCK_PAGES } from '../../src/protocols/migration/types.ts';
import { asReceived } from '../../src/util/protobuf.ts';
import { fc } from '../util/fast-check.ts';

const PAGES = 40;
/** Digests that differ in one byte only, in either half. */
const digest = fc.constantFrom(0n, 1n, 1n << 56n);
const bytesOf = (digests: readonly bigint[]): Uint8Array =>
  new Uint8Array(BigUint64Array.from(digests).buffer);
const run: fc.Arbitrary<DigestRun> = fc.oneof(
  fc.array(digest, { minLength: 1 }).map((digests) => perPageDigestRun(bytesOf(digests))),
  fc.record({
    pageCount: fc.integer({ min: 1, max: 20 }),
    bytes: digest.map((one) => bytesOf([one])),
  }),
);
const memory: fc.Arbitrary<Digests> = fc.array(run, { minLength: PAGES }).map((runs) => {
  const taken: DigestRun[] = [];
  while (totalPageCount(taken) < PAGES)
    taken.push(takeDigestRun(runs, PAGES - totalPageCount(taken)));
  return taken;
});
const listOf = (digests: Digests): readonly bigint[] => [
  ...new BigUint64Array(expandDigests(digests).buffer),
];

test('comparing run-length digests finds the same pages as comparing the expanded lists', () => {
  fc.assert(
    fc.property(memory, memory, (left, right) => {
      const found: [number, bigint | undefined][] = [];
      forEachDifference(left, right, (index, pageCount, bytes) => {
        for (let at = 0; at < pageCount; at += 1)
          found.push([index + at, listOf([perPageDigestRun(bytes)])[0]]);
      });
      const others = listOf(right);
      assert.deepEqual(
        found,
        [...listOf(left).entries()].filter(([at, one]) => one !== others[at]),
      );
    }),
  );
});

test('run-length digests are unchanged by encoding and decoding', () => {
  fc.assert(
    fc.property(memory, (digests) => {
      const wire = dwcp.DigestBlock.encode(encodeDigests(digests)).finish();
      const decoded = decodeDigests(dwcp.DigestBlock.decode(wire));
      assert.ok(typeof decoded !== 'string');
      assert.deepEqual(listOf(decoded), listOf(digests));
    }),
  );
});

test("a disk's digests are collapsed into one run only if all of them are equal", () => {
  const equal = bytesOf(Array.from({ length: 100 }, () => 7n));
  assert.deepEqual(encodeDigests([compactDigestRun(equal)]), {
    digests: bytesOf([7n]),
    equalPages: 100,
    runs: [],
  });
  for (const at of [0, 401, 799]) {
    const digests = equal.with(at, 9);
    assert.deepEqual(encodeDigests([compactDigestRun(digests)]), { digests, runs: [] });
  }
});

test('a malformed or oversized digest block is refused', () => {
  const one = new Uint8Array(PAGE_DIGEST_BYTES);
  const full = new Uint8Array(DIGEST_BLOCK_PAGES * PAGE_DIGEST_BYTES);
  for (const block of [
    {},
    { digests: new Uint8Array(7) },
    { equalPages: 2 },
    { digests: new Uint8Array(16), equalPages: 2 },
    { digests: one, runs: [{}] },
    { digests: full, runs: [{ digests: one }] },
  ])
    assert.match(
      String(decodeDigests(asReceived(dwcp.DigestBlock, block))),
      /^a list of memory checksums/,
    );
});
