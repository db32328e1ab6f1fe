import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Judge } from './judge.ts';

function judged(...beats: readonly (readonly [string, number, number, number?])[]): Judge {
  const judge = new Judge();
  for (const [instance, counter, earliest, latest = earliest] of beats) {
    judge.recordBeat({
      instance,
      counter,
      earliestNs: BigInt(earliest),
      latestNs: BigInt(latest),
    });
  }
  return judge;
}

test('consecutive instances of a VM are no violation, in whatever order their heartbeats are read', () => {
  assert.equal(judged(['x', 1, 10], ['x', 2, 11], ['y', 3, 12], ['y', 9, 20]).violation, null);
  assert.equal(judged(['y', 3, 12], ['x', 1, 10], ['y', 9, 20], ['x', 2, 11]).violation, null);
});

test('an instance that keeps counting after another instance has started is a violation', () => {
  const { violation } = judged(['x', 1, 10], ['y', 3, 12], ['x', 2, 13]);
  assert.match(violation ?? '', /ran at once/);
});

test('a repeated counter value is a violation even without timestamps', () => {
  const { violation } = judged(['x', 1, 0, 100], ['x', 5, 0, 100], ['y', 5, 0, 100]);
  assert.match(violation ?? '', /two instances counted 5/);
});

test('VM memory that reverts is a violation, within one instance and between instances', () => {
  assert.match(judged(['x', 2, 1], ['x', 2, 2]).violation ?? '', /went back/);
  assert.match(judged(['x', 7, 1], ['x', 9, 2], ['y', 8, 3]).violation ?? '', /counted 8/);
  assert.match(judged(['x', 7, 1], ['y', 3, 9]).violation ?? '', /ran at once/);
});

test('heartbeats whose time ranges allow a correct order are no violation', () => {
  assert.equal(judged(['x', 1, 0, 100], ['y', 2, 0, 100], ['y', 3, 90, 100]).violation, null);
});

test('runningSince lists only the instances that certainly counted after the given time', () => {
  const judge = judged(['x', 1, 10], ['y', 2, 20], ['y', 3, 30, 40]);
  assert.deepEqual(judge.runningSince(15n), ['y']);
  assert.deepEqual(judge.runningSince(31n), []);
});
