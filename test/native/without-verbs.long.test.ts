/** Tests the build on a machine without the rdma-core headers. */
import assert from 'node:assert/strict';
import { execFileSync, spawnSync } from 'node:child_process';
import { mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { checkout } from '../../src/util/checkout.ts';

const FLAGS = ['-std=c++17', '-Wall', '-Wextra', '-Werror', '-Inative', '-DDWCP_WITHOUT_VERBS'];

function compile(...args: readonly string[]): void {
  execFileSync('g++', [...FLAGS, ...args], { cwd: checkout, stdio: 'inherit' });
}

test('without the rdma-core headers the RDMA code still compiles, and its error names the packages to install', () => {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-without-verbs-'));
  try {
    const program = join(directory, 'verbs-check');
    const sources = readdirSync(join(checkout, 'native/rdma')).filter((name) =>
      name.endsWith('.cc'),
    );
    const paths = sources.map((name) => join('native/rdma', name));
    compile('test/rdma/verbs_check.cc', ...paths, '-o', program);
    compile('-fsyntax-only', 'native/engine/stream/rdma_fabric.cc');
    const { status, stderr } = spawnSync(program, { encoding: 'utf8' });
    assert.equal(status, 1);
    assert.match(stderr, /built without RDMA: apt-get install libibverbs-dev librdmacm-dev/);
  } finally {
    rmSync(directory, { recursive: true });
  }
});
