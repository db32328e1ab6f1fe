import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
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

const HANGING_FILE = `
  import { test } from 'node:test';
  process.on('SIGTERM', () => {});
  test('hangs', () => new Promise(() => setInterval(() => {}, 1000)));`;

function run(t: TestContext, text: string, ...options: string[]) {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-test-exit-'));
  t.after(() => rmSync(directory, { recursive: true }));
  const file = join(directory, 'leak.test.mjs');
  writeFileSync(file, text);
  const args = ['--import', join(checkout, 'scripts/test-exit.mjs'), '--test-reporter=tap'];
  return spawnSync(process.execPath, [...args, ...options, '--test', file], {
    env: { ...process.env, NODE_TEST_CONTEXT: undefined, DWCP_TEST_CLEAN_UP_MS: '300' },
    encoding: 'utf8',
    timeout: 60_000,
  });
}

test('a test file that fails and leaves a timer open runs its other tests, and then ends', (t) => {
  const { status, stdout } = run(t, LEAKING_FILE);
  assert.equal(status, 1);
  assert.match(stdout, /^not ok 1 - first.*the reason.*^ok 3 - last/ms);
});

test('a test file that catches the signal of its time limit ends all the same', (t) => {
  const { error, status, stdout } = run(t, HANGING_FILE, '--test-timeout=1500');
  assert.deepEqual([error, status], [undefined, 1]);
  assert.match(stdout, /timed out/);
});
