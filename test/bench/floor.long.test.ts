import assert from 'node:assert/strict';
import { test } from 'node:test';
import { headlineBench } from '../../bench/headline/headline.ts';

/** The benchmark itself compares each of the floor's copies with its source, and watches the guest. */
test('every step of the baseline (floor) benchmark migrates a VM intact', {
  timeout: 600_000,
}, async () => {
  const settings = new Map([
    ['cases', 'real-guest,private-ram,unencrypted'],
    ['peers', 'off'],
    ['floors', 'itemised'],
  ]);
  const lines: string[] = [];
  const onProgress = (line: string): void => void lines.push(line);
  const { results } = await headlineBench.run({ quick: true, settings, onProgress });
  assert.deepEqual(
    results.map(({ floor }) => floor?.measured?.steps?.length),
    [6, 6, 5],
  );
  assert.deepEqual(
    lines.filter((line) => /floor.*: failed/.test(line)),
    [],
  );
});
