import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { checkout } from '../../src/util/checkout.ts';

const LEAKING_FILE = `
  import { test } from 'node:test';
  import { setTimeout } from 'node:timers/promises';
  test('first', () => {
    setInterval(() => {}, 1000);
    throw new Error('the reason');
  });
  test('skipped', { skip: true }, () => {});
  test('last', async (t) => {
    await t.test('inner', () => {});
    await setTimeout(600);
  });`;

test('a test file that fails and leaves a timer open runs its other tests, and then ends', (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-test-exit-'));
  t.after(() => rmSync(directory, { recursive: true }));
  const file = join(directory, 'leak.test.mjs');
  writeFileSync(file, LEAKING_FILE);
  const args = ['--import', join(checkout, 'scripts/test-exit.mjs'), '--test-reporter=tap'];
  const { status, stdout } = spawnSync(process.execPath, [...args, '--test', file], {
    env: { ...process.env, NODE_TEST_CONTEXT: undefined, DWCP_TEST_CLEAN_UP_MS: '300' },
    encoding: 'utf8',
    timeout: 60_000,
  });
  assert.equal(status, 1);
  assert.match(stdout, /^not ok 1 - first.*the reason.*^ok 3 - last/ms);
});
