import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { checkout } from './source-file.ts';

test('every planted-fault patch still applies, including those that are run only manually', () => {
  const directory = join(checkout, 'test/planted');
  const patches = readdirSync(directory, { recursive: true, encoding: 'utf8' }).filter((name) =>
    name.endsWith('.patch'),
  );
  assert.ok(patches.length > 0);
  const stale = patches.filter((name) => {
    const args = ['-p1', '--fuzz=0', '--dry-run', '--force', '-i', join(directory, name)];
    return spawnSync('patch', args, { cwd: checkout }).status !== 0;
  });
  assert.deepEqual(stale, []);
});
