/** The lists in .ci agree with the checkout, so that no test is left out of CI by accident. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { readBugs } from '../../sim/museum/bug.ts';
import { checkout } from '../../src/util/checkout.ts';

const read = (path: string) => readFileSync(join(checkout, path), 'utf8');
const promise: Record<string, string> = JSON.parse(read('.ci/promise.json'));
const stages = read('.ci/stages');
const covered: readonly string[] = stages.match(/(?<=^ +covers .*)\S+/gm) ?? [];

test('each long test of the gate exists, and names the fault that it catches', () => {
  for (const [file, fault] of Object.entries(promise)) {
    assert.ok(existsSync(join(checkout, file)), file);
    assert.ok(file.endsWith('.long.test.ts') && fault !== '', file);
  }
});

test('every other long test outside the labs is in a stage', () => {
  const args = ['scripts/test.mjs', '--list', '--long', '--except-listed', '.ci/promise.json'];
  const files = execFileSync(process.execPath, args, { cwd: checkout, encoding: 'utf8' });
  const directories = stages.match(/(?<= \.ci\/long (?:test\/\S+ )*)test\/\S+/g) ?? [];
  const isInStage = (file: string) => directories.some((each) => file.startsWith(`dist/${each}`));
  const leftOut = files.split('\n').filter((file) => file !== '' && !isInStage(file));
  assert.deepEqual(leftOut, []);
});

test('every path that a stage covers exists', () => {
  assert.deepEqual(
    covered.filter((path) => !existsSync(join(checkout, path))),
    [],
  );
});

test('a change anywhere in src calls for a stage', () => {
  const parts = readdirSync(join(checkout, 'src')).map((name) => `src/${name}`);
  assert.deepEqual(
    parts.filter((part) => !covered.includes(part)),
    [],
  );
});

test('the gate runs every test that must catch a planted bug, except in the KVM lab', () => {
  const files = readBugs().flatMap((bug) => bug.test?.file ?? []);
  const outside = files.filter((file) => file.endsWith('.long.test.ts') && !(file in promise));
  assert.deepEqual(outside, ['test/lab/kvm/linux.long.test.ts']);
});
