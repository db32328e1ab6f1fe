/** The campaign finds the museum's known bugs, each planted in a temporary copy of the sources. */
import assert from 'node:assert/strict';
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { findBug, readBugs } from '../../sim/museum/bug.ts';
import { runCatchingTest } from '../../sim/museum/catching-test.ts';
import { plantBug } from '../../sim/museum/workshop.ts';

const BIN = fileURLToPath(new URL('../../../bin/dwcp.js', import.meta.url));
const directory = mkdtempSync(join(tmpdir(), 'dwcp-museum-test-'));
after(() => rmSync(directory, { recursive: true, force: true }));

function dwcp(...args: string[]) {
  const env = { ...process.env, DWCP_NO_SETUP: '1' };
  const result = spawnSync(process.execPath, [BIN, 'sim', ...args], { encoding: 'utf8', env });
  const lines = result.stdout.split('\n').filter((line) => line.startsWith('{'));
  return { ...result, documents: lines.map((line) => JSON.parse(line) as Record<string, never>) };
}

test('the simulator finds an easy bug from the known-bug collection (museum), unpatched code passes that seed, and the replay fails and shrinks', () => {
  const only = ['--only', 'read-before-applied', '--ranges', '2', '--max-seeds', '20'];
  const run = dwcp('museum', ...only, '--workers', '1', '--out', directory, '--json');
  assert.equal(run.status, 0, run.stderr);
  const [report, summary] = run.documents;
  assert.equal(report?.['ok'], true);
  assert.equal(report?.['asExpected'], true);
  const finds = report?.['finds'] as unknown as { seed: number }[];
  assert.equal(finds.length, 2);
  assert.deepEqual(report?.['cleanFails'], []);
  assert.equal(summary?.['seedsToFind'], report?.['seedsToFind']);
  const file = join(directory, `dwcp-replay-read-before-applied-${finds[0]?.seed}.json`);
  const replayed = dwcp('replay', file, '--json');
  assert.equal(replayed.status, 1, replayed.stderr);
  assert.equal(replayed.documents[0]?.['sameTrace'], true);
  const shrunk = dwcp('shrink', file, '--json', '--max-ms', '3000');
  assert.equal(shrunk.status, 0, shrunk.stderr);
  assert.equal(dwcp('replay', shrunk.documents[0]?.['replay'] ?? '').status, 1);

  // A replay file with an unknown name gives an error that lists the valid names.
  const replay = JSON.parse(readFileSync(file, 'utf8')) as Record<string, unknown>;
  delete replay['bug'];
  const other = join(directory, 'other.json');
  writeFileSync(other, JSON.stringify({ ...replay, scenario: 'no-such-scenario' }));
  const elsewhere = dwcp('replay', other);
  assert.equal(elsewhere.status, 2);
  assert.match(elsewhere.stderr, /There are: .*raft/);
  const configuration = replay['configuration'] as { readonly plan: Record<string, unknown> };
  const plan = { ...configuration.plan, faults: [{ kind: 'meteor', atUs: 0, forUs: 1 }] };
  writeFileSync(other, JSON.stringify({ ...replay, configuration: { ...configuration, plan } }));
  const struck = dwcp('replay', other);
  assert.equal(struck.status, 2);
  assert.match(struck.stderr, /"meteor"/);
  assert.match(struck.stderr, /There are: .*crash/);
});

test('a museum run that is terminated leaves no temporary copy behind', async () => {
  const own = join(directory, 'temporary');
  mkdirSync(own);
  const env = { ...process.env, DWCP_NO_SETUP: '1', TMPDIR: own };
  const args = ['--only', 'append-deletes-suffix', '--ranges', '1', '--workers', '1'];
  const run = spawn(process.execPath, [BIN, 'sim', 'museum', ...args], { env, stdio: 'ignore' });
  const ended = once(run, 'exit');
  const deadlineMs = Date.now() + 60_000;
  while (readdirSync(own).length === 0 && run.exitCode === null && Date.now() < deadlineMs) {
    await new Promise((resolve) => setTimeout(resolve, 20));
  }
  assert.equal(readdirSync(own).length, 1);
  run.kill('SIGTERM');
  assert.deepEqual(await ended, [143, null]);
  assert.deepEqual(readdirSync(own), []);
});

test('a museum bug that no seed finds is reported as missed, and the command fails', () => {
  const only = ['--only', 'append-deletes-suffix', '--ranges', '1', '--max-seeds', '1'];
  const run = dwcp('museum', ...only, '--workers', '1', '--json');
  assert.equal(run.status, 1);
  assert.equal(run.documents[0]?.['seedsToFind'], null);
  assert.deepEqual(run.documents[1]?.['missed'], ['append-deletes-suffix']);
  const unknown = dwcp('museum', '--only', 'no-such-bug');
  assert.equal(unknown.status, 2);
  assert.match(unknown.stderr, /There are: .*append-deletes-suffix/);
});

test('--skip-test-only omits planted bugs that only a test can find, and --shard divides the rest', () => {
  const ids = 'last-disks-removed,source-not-frozen,failed-fencing-counts';
  const options = ['--mistakes', '--skip-test-only', '--range', '1', '--max-seeds', '1', '--json'];
  const run = dwcp('museum', ...options, '--only', ids, '--shard', '2/2', '--workers', '1');
  assert.equal(run.documents[0]?.['id'], 'failed-fencing-counts', run.stderr);
  assert.equal(run.documents[1]?.['bugs'], 1);
  assert.equal(dwcp('museum', ...options, '--only', 'last-disks-removed').status, 2);
});

test('a bug that names a test is caught when that test fails in the patched copy', () => {
  const run = dwcp('museum', '--only', 'last-disks-removed', '--json');
  assert.equal(run.status, 0, run.stdout + run.stderr);
  assert.match(run.documents[0]?.['testVerdict']?.['output'] ?? '', /expected: 'hostInUse'/);
});

test('a test that stays green, or fails with other words, does not catch a bug', async (t) => {
  const bug = findBug(readBugs(), 'last-disks-removed');
  const other = findBug(readBugs(), 'stopped-vm-registered-again');
  assert.ok(bug.test !== null && other.test !== null);
  const copy = plantBug(bug);
  t.after(copy.remove);
  for (const missing of [other.test, { ...bug.test, says: 'words that it never prints' }]) {
    assert.equal((await runCatchingTest(copy, missing)).isCaught, false);
  }
});
