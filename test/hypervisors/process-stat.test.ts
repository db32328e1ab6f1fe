import assert from 'node:assert/strict';
import { test } from 'node:test';
import { parseStat } from '../../src/hypervisors/process/stat.ts';

/** Each number is its field's position in proc(5). */
const NUMBERS = Array.from({ length: 49 }, (_, at) => at + 4).join(' ');

test('the fields of a stat file are found after a name with spaces and parentheses', () => {
  assert.deepEqual(parseStat(`1 (a) R (b) T ${NUMBERS}\n`), {
    name: 'a) R (b',
    state: 'T',
    cpuTicks: 14 + 15,
    startTicks: 22,
    residentPages: 24,
  });
});

test('a stat file that is empty or cut short is not parsed', () => {
  for (const text of ['', '1 (qemu) R 4 5']) assert.equal(parseStat(text), null);
});
