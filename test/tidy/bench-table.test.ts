import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { checkout } from './source-file.ts';

/** The cells of the first table row that starts with `start`, at or after the text `after`. */
function cells(page: string, start: string, after: string = ''): readonly string[] {
  const text = readFileSync(join(checkout, page), 'utf8');
  assert.ok(text.includes(after), `${page} lacks "${after}"`);
  const lines = text.slice(text.indexOf(after)).split('\n');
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
function onFastLink(name: string): readonly number[] {
  const total = cells('bench/results/migration.md', `| ${name} |`);
  const downtime = cells('bench/results/migration.md', '| | downtime ms', `| ${name} |`);
  return [total[2], total[5]]
    .map((cell) => figure(cell) / 1000)
    .concat([downtime[2], downtime[5]].map((cell) => figure(cell)));
}

function onWan(page: string, qemuRow: string): readonly number[] {
  const [dwcp, qemu] = [cells(page, '| dwcp |'), cells(page, qemuRow)];
  return [dwcp[1], qemu[1], dwcp[3], qemu[3]].map((cell) => figure(cell));
}

test('the table of WAN migrations matches the saved output of the benchmark', () => {
  const script = join(checkout, 'scripts/bench-table.mjs');
  const { status, stderr } = spawnSync(process.execPath, [script, '--check'], { encoding: 'utf8' });
  assert.equal(status, 0, stderr);
});

test('the figures in the README are those of bench/results', () => {
  const measured = {
    '| [loopback': onFastLink('4 GiB, 200 MiB/s, loopback'),
    '| [1 Gbit/s': onFastLink('512 MiB, 20 MiB/s, 1 Gbit/s'),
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
