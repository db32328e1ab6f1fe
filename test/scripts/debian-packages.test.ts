/** The cache of unpacked Debian packages, with stand-ins for apt. */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { existsSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { checkout } from '../../src/util/checkout.ts';

const FETCH = `import { fetched } from './scripts/debian-packages.mjs'; fetched('tool', 'tool', [], 'A hint.');`;

function machine(t: TestContext) {
  const root = mkdtempSync(join(tmpdir(), 'dwcp-packages-'));
  t.after(() => rmSync(root, { recursive: true }));
  const program = (name: string, script: string) =>
    writeFileSync(join(root, name), `#!/bin/sh\n${script}\n`, { mode: 0o755 });
  program('apt-cache', 'true');
  program('dpkg-deb', 'touch "$3/program"');
  /** `install` downloads nothing, as when another apt is installing the package. */
  const fetch = (onDownload: string) => {
    program('apt-get', `case "$*" in *' download '*) ${onDownload}; esac`);
    return spawnSync(process.execPath, ['--input-type=module', '--eval', FETCH], {
      cwd: checkout,
      encoding: 'utf8',
      env: { PATH: `${root}:${process.env['PATH']}`, XDG_CACHE_HOME: root },
    });
  };
  return { tree: join(root, 'dwcp/tool'), fetch };
}

test('a download that lacks a package fails, is not cached, and works the next time', (t) => {
  const { tree, fetch } = machine(t);
  assert.match(fetch('touch library_1_all.deb').stderr, /apt did not download tool\nA hint\./);
  assert.equal(existsSync(tree), false);
  assert.equal(fetch('touch tool_1_all.deb').status, 0);
  assert.ok(existsSync(join(tree, 'program')));
  assert.equal(fetch('exit 1').status, 0, 'a complete download is not repeated');
});

test('an empty download that is marked as complete is repeated', (t) => {
  const { tree, fetch } = machine(t);
  mkdirSync(tree, { recursive: true });
  writeFileSync(join(tree, 'complete'), '');
  assert.equal(fetch('touch tool_1_all.deb').status, 0);
  assert.ok(existsSync(join(tree, 'program')));
});
