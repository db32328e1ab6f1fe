import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { checkout } from './source-file.ts';

/** The cells of the first table row that starts with `start`. */
function cells(page: string, start: string): readonly string[] {
  const lines = readFileSync(join(checkout, page), 'utf8').split('\n');
  const row = lines.find((line) => line.startsWith(start));
  assert.ok(row !== undefined, `${page} has no row "${start}"`);
  return row.split('|').slice(1, -1);
}

/** Reads "6,599 (6,438 to 7,980)" as 6599, and the two runs "63, 65" as their mean. */
function figure(cell: string = ''): number {
  const runs = cell.replace(/\(.*/, '').split(', ');
  return runs.reduce((sum, run) => sum + Number(run.replace(',', '')), 0) / runs.length;
}

/** Total seconds of dwcp and of QEMU, then their downtimes in ms. */
function onWan(page: string, qemuRow: string): readonly number[] {
  const [dwcp, qemu] = [cells(page, '| dwcp |'), cells(page, qemuRow)];
  return [dwcp[1], qemu[1], dwcp[3], qemu[3]].map((cell) => figure(cell));
}

test('the generated tables match the saved output of their benchmarks', () => {
  const script = join(checkout, 'scripts/bench-table.mjs');
  const { status, stderr } = spawnSync(process.execPath, [script, '--check'], { encoding: 'utf8' });
  assert.equal(status, 0, stderr);
});

test('the figures in the README are those of bench/results', () => {
  const measured = {
    '| [WAN]': onWan('bench/results/wan.md', '| QEMU multifd'),
    '| [WAN, with': onWan('bench/results/disks.md', "| QEMU's mirror tuned"),
  };
  for (const [start, figures] of Object.entries(measured)) {
    const expected = figures.map((value, at) =>
      at < 2 ? `${value.toFixed(value < 10 ? 1 : 0)} s` : `${value.toFixed(0)} ms`,
    );
    const shown = cells('README.md', start).slice(2);
    assert.deepEqual(
      shown.map((cell) => cell.trim()),
      expected,
    );
  }
});
