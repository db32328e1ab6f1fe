import assert from 'node:assert/strict';
import { closeSync, openSync } from 'node:fs';
import { test } from 'node:test';
import { growthOf, RESOURCES } from './growth.ts';

const growth = (value: (at: number) => number): number =>
  growthOf(Array.from({ length: 100 }, (_, at) => value(at)));

test('leak detection ignores warm-up, GC sawtooth and a single step, but finds steady growth under the sawtooth', () => {
  const shapes = [
    (at: number) => Math.min(at, 20),
    (at: number) => 100 * (at % 5),
    (at: number) => (at < 60 ? 0 : 1000),
    (at: number) => 100 * (at % 5) + at,
  ];
  assert.deepEqual(shapes.map(growth), [0, 0, 0, 50]);
});

test('a deliberate file descriptor leak is detected in a real process', (t) => {
  const { read, allowance } = RESOURCES.find(({ name }) => name === 'descriptors') ?? assert.fail();
  const leak = (): number => {
    const descriptor = openSync(new URL(import.meta.url), 'r');
    t.after(() => closeSync(descriptor));
    return read(process.pid, '');
  };
  assert.ok(growth(leak) > allowance);
});
