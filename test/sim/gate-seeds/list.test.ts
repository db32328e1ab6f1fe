import assert from 'node:assert/strict';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { checkout } from '../../../src/util/checkout.ts';
import { readCatchingSeeds, writeCatchingSeeds } from './list.ts';

test('each seed of the gate has a reason', () => {
  const lines = readFileSync(join(checkout, '.ci/gate-seeds'), 'utf8').split('\n');
  for (const line of lines) assert.match(line, /^$|^#|^[a-z]+ +\d[\d.,]* +\S+ \S/);
});

test('new catching seeds replace the old ones, and the other lines stay', (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-gate-seeds-'));
  t.after(() => rmSync(directory, { recursive: true }));
  const file = join(directory, 'gate-seeds');
  const others = '# A comment.\nraft 7 it once failed\n';
  writeFileSync(file, `${others}raft 8 catches old by leaders, at 1234abcd\n`);
  const entry = { scenario: 'raft', seed: 9, bug: 'new', checker: 'votes', commit: '5678abcd' };
  writeCatchingSeeds([entry], file);
  assert.deepEqual(readCatchingSeeds(file), [entry]);
  assert.ok(readFileSync(file, 'utf8').startsWith(others));
});
