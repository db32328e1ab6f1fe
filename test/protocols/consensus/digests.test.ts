import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DigestComparison, type EraAndIndex } from '../../../src/protocols/consensus/digests.ts';

/**
 * Returns a function that feeds host a digests written as "host index digest", and returns the
 * effect types.
 */
function hostAmong(voters: readonly string[], outvotedAt: EraAndIndex | null = null) {
  const core = new DigestComparison('a', outvotedAt);
  return (...lines: readonly string[]): readonly string[] =>
    lines.flatMap((line) => {
      const [peer = '', index, digest = ''] = line.split(' ');
      const state = { era: 1, index: Number(index), digest };
      const type = peer === 'a' ? 'computed' : 'reported';
      return core.step({ type, peer, state, voters }).map((effect) => effect.type);
    });
}

test('state digests are compared only at equal log indexes, in whatever order they arrive', () => {
  const tell = hostAmong(['a', 'b', 'c']);
  assert.deepEqual(tell('b 7 y', 'c 7 y', 'a 6 x'), []);
  assert.deepEqual(tell('a 7 x'), ['mismatch', 'mismatch', 'outvoted']);
});

test("a host's state counts as diverged only if a quorum disagrees, ignoring repeated digests and non-voters", () => {
  const tell = hostAmong(['a', 'b', 'c', 'd']);
  const effects = tell('a 7 x', 'b 7 y', 'b 7 y', 'b 7 y', 'e 7 y', 'f 7 y', 'c 7 y');
  assert.deepEqual(effects, ['mismatch', 'mismatch', 'mismatch', 'mismatch']);
  assert.deepEqual(tell('d 7 y'), ['mismatch', 'outvoted']);
});

test('a host whose state diverged recovers only when a quorum matches its digest at or after the divergence', () => {
  const tell = hostAmong(['a', 'b', 'c'], { era: 1, index: 7 });
  assert.deepEqual(tell('a 6 x', 'b 6 x', 'a 8 x'), []);
  assert.deepEqual(tell('b 8 x'), ['agreed']);
});
