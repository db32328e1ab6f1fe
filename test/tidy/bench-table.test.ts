import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { cpSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { checkout } from './source-file.ts';

const script = join(checkout, 'scripts/bench-table.mjs');

test('the generated tables match the saved output of their benchmarks', () => {
  const { status, stderr } = spawnSync(process.execPath, [script, '--check'], { encoding: 'utf8' });
  assert.equal(status, 0, stderr);
});

test('cases of the headline from two kinds of processor are not merged', (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-bench-table-'));
  t.after(() => rmSync(directory, { recursive: true }));
  const parts = ['one CPU', 'another CPU'].map((cpu, at) => {
    const path = join(directory, `${at}.json`);
    const results = [{ case: `case-${at}: work` }];
    writeFileSync(path, JSON.stringify({ name: 'headline', machine: { cpu }, results }));
    return path;
  });
  // A copy of the script takes this directory for the checkout, so it can overwrite no real results.
  cpSync(join(checkout, 'scripts'), join(directory, 'scripts'), { recursive: true });
  const copy = join(directory, 'scripts/bench-table.mjs');
  const { status, stderr } = spawnSync(process.execPath, [copy, ...parts], {
    encoding: 'utf8',
  });
  assert.equal(status, 1);
  assert.match(stderr, /ran on one CPU and another CPU: measure all of them on one/);
});
