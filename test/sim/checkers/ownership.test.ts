import assert from 'node:assert/strict';
import { test } from 'node:test';
import { checkOwnership, type RunInterval } from '../../../sim/checkers/ownership.ts';
import { checkHistory } from '../../../sim/history-file.ts';

const run = (
  host: string,
  epoch: number,
  fromUs: number,
  toUs: number | null,
  instance: string = `${host}-${epoch}`,
): RunInterval => ({ vm: 'vm1', instance, host, epoch, fromUs, toUs });

test('consecutive owners of a VM are no violation, even if one starts exactly when the other ends', () => {
  const runs = [run('a', 1, 0, 10), run('b', 2, 10, 20), run('a', 3, 25, null)];
  assert.deepEqual(checkOwnership(runs), { verdict: 'ok' });
  assert.equal(checkOwnership([...runs].reverse()).verdict, 'ok');
});

test('pausing and resuming a VM on the same host in the same epoch is no violation', () => {
  assert.equal(checkOwnership([run('a', 1, 0, 10), run('a', 1, 12, null)]).verdict, 'ok');
});

test('two different VMs running at once are no violation', () => {
  const other = { ...run('b', 1, 0, null), vm: 'vm2' };
  assert.equal(checkOwnership([run('a', 1, 0, null), other]).verdict, 'ok');
});

test('two running instances of one VM are a violation, however far apart they started', () => {
  const first = run('a', 1, 0, null);
  const second = run('b', 2, 1_000, 1_001);
  const result = checkOwnership([run('a', 1, 5, 6), second, first]);
  assert.equal(result.verdict, 'violation');
  assert.match(result.witness?.reason ?? '', /two instances of vm1 ran at 1000 us/);
  const copies = [run('a', 1, 0, 9, 'copy-1'), run('a', 1, 8, 10, 'copy-2')];
  assert.equal(checkOwnership(copies).verdict, 'violation');
});

test('an epoch that decreases, or that two hosts used, is a violation', () => {
  assert.equal(checkOwnership([run('a', 2, 0, 1), run('b', 1, 2, 3)]).verdict, 'violation');
  assert.equal(checkOwnership([run('a', 1, 0, 1), run('b', 1, 2, 3)]).verdict, 'violation');
});

test('a history that a checker would misread is refused with its line, and never passes', () => {
  const interval = run('a', 1, 900, 2000);
  const read = { client: 1, callUs: 1, returnUs: 2, input: { op: 'read' }, output: null };
  const cases = [
    ['ownership', { ...interval, fromUs: '900' }, /^h:1: fromUs cannot be "900"/],
    ['ownership', { ...interval, toUs: '' }, /toUs cannot be ""/],
    ['ownership', { ...interval, toUs: -1 }, /toUs cannot be -1/],
    ['ownership', { ...interval, epoch: '10' }, /epoch cannot be "10"/],
    ['ownership', { ...interval, vm: {} }, /vm cannot be/],
    ['ownership', undefined, /^h is empty/],
    ['register', { ...read, returnUs: '2' }, /returns at "2"/],
    ['register', { ...read, output: undefined }, /output is missing/],
    ['kv', read, /input.op cannot be "read"/],
  ] as const;
  for (const [checker, row, message] of cases) {
    const text = JSON.stringify(row) ?? '';
    assert.throws(() => checkHistory(checker, text, { file: 'h', maxMs: 1000 }), { message });
  }
  assert.throws(() => checkOwnership([run('a', 1, 5, 4)]), { code: 'ERR_DWCP_USAGE' });
});
