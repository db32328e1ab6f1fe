/**
 * Runs the setup on a machine that lacks a tool, simulated by a PATH with only what the test puts
 * there.
 */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { chmodSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { fileURLToPath, pathToFileURL } from 'node:url';

const SETUP = fileURLToPath(new URL('../../../scripts/setup.mjs', import.meta.url));
const directories: string[] = [];

after(() => {
  for (const directory of directories) rmSync(directory, { recursive: true });
});

function setUp(present: readonly string[], ...args: string[]) {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-path-'));
  directories.push(directory);
  const calls = join(directory, 'calls');
  writeFileSync(calls, '');
  for (const name of present) {
    writeFileSync(join(directory, name), `#!/bin/sh\necho ${name} >> ${calls}\nexit 1\n`);
    chmodSync(join(directory, name), 0o755);
  }
  symlinkSync(process.execPath, join(directory, 'node'));
  const result = spawnSync(process.execPath, [SETUP, ...args], {
    encoding: 'utf8',
    env: { PATH: directory },
  });
  return { ...result, calls: readFileSync(calls, 'utf8') };
}

test('if setup cannot install packages, it prints one command that installs everything missing', () => {
  const result = setUp(['make'], '--tests');
  assert.equal(result.status, 1);
  assert.match(
    result.stderr,
    /^dwcp needs g\+\+, python3, .*clang.* run: sudo sh -c 'apt-get update && .* g\+\+ python3 .*'$/m,
  );
  assert.doesNotMatch(result.stderr, /\bmake\b/);
});

test('if apt-get fails, setup exits with an error that shows the command line', () => {
  const result = setUp(['make', 'python3', 'sudo', 'apt-get']);
  assert.equal(result.status, 1);
  assert.match(result.stderr, /apt-get install -y --no-install-recommends g\+\+/);
});

test('the build of a dependency names what is missing, and runs neither sudo nor apt-get', () => {
  const { status, stderr, calls } = setUp(['make', 'python3', 'sudo', 'apt-get'], '--prepare');
  assert.deepEqual([status, calls], [1, '']);
  assert.match(stderr, /^dwcp needs g\+\+, /);
});

test('a download is retried after a network error, but not after other failures', async () => {
  const { download } = await import(new URL('download.mjs', pathToFileURL(SETUP)).href);
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-download-'));
  directories.push(directory);
  const tries = join(directory, 'tries');
  /** Succeeds the third time. */
  const statusAfter = (output: string) => {
    writeFileSync(tries, '');
    const line = `echo >> ${tries}; test $(wc -l < ${tries}) -ge 3 || { echo "${output}" >&2; exit 1; }`;
    return download('sh', ['-c', line], {}, [0, 0, 0]).status;
  };
  assert.equal(statusAfter('npm error code ECONNRESET'), 0);
  assert.equal(statusAfter('npm error code E404'), 1);
  assert.equal(readFileSync(tries, 'utf8'), '\n');
});
