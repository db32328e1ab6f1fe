import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { test } from 'node:test';

const MODULE = new URL('../../src/cli/precompiled-import.js', import.meta.url).href;
const [FUNCTIONS, STATEMENTS_EACH] = [100, 1_000];
const STATEMENTS = FUNCTIONS * STATEMENTS_EACH;

/** Imports two modules without calling their functions, and prints how much bytecode each import added. */
const PROGRAM = `
  import { getHeapCodeStatistics } from 'node:v8';
  import { importPrecompiled } from ${JSON.stringify(MODULE)};
  const functions = ('(x) => {' + 'x.next();'.repeat(${STATEMENTS_EACH}) + '},').repeat(${FUNCTIONS});
  const load = (name) => import('data:text/javascript,export const ' + name + ' = [' + functions + ']');
  const kept = [];
  async function addedBytes(importModule) {
    const before = getHeapCodeStatistics().bytecode_and_metadata_size;
    kept.push(await importModule());
    gc();
    return getHeapCodeStatistics().bytecode_and_metadata_size - before;
  }
  const precompiled = await addedBytes(() => importPrecompiled(() => load('first')));
  console.log(JSON.stringify([precompiled, await addedBytes(() => load('second'))]));
`;

test('a precompiled function stays compiled although it is never called, and later imports are lazy again', () => {
  // With this stress flag, one collection discards the bytecode that V8 would after several.
  const args = ['--stress-flush-code', '--expose-gc', '--input-type=module', '--eval', PROGRAM];
  const [precompiled, later] = JSON.parse(
    execFileSync(process.execPath, args, { encoding: 'utf8' }),
  );
  // Each statement takes several bytes of bytecode.
  assert.ok(precompiled > 5 * STATEMENTS, `${precompiled} bytes`);
  assert.ok(later < STATEMENTS, `${later} bytes`);
});
