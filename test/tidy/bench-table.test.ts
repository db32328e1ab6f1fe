import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { cpSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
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
  const [saved, part] = [
    join(checkout, 'bench/results/headline.json'),
    join(directory, 'part.json'),
  ];
  const headline = JSON.parse(readFileSync(saved, 'utf8'));
  const results = headline.results.slice(0, 1);
  writeFileSync(part, JSON.stringify({ ...headline, machine: { cpu: 'another CPU' }, results }));
  // A copy of the script takes this directory for the checkout, so it can overwrite no real results.
  cpSync(join(checkout, 'scripts'), join(directory, 'scripts'), { recursive: true });
  const copy = join(directory, 'scripts/bench-table.mjs');
  const { status, stderr } = spawnSync(process.execPath, [copy, saved, part], {
    encoding: 'utf8',
  });
  assert.equal(status, 1);
  assert.match(stderr, /ran on another CPU and .*: measure all of them on one/);
});
