import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { killVms } from '../../bench/migration/vm-directory.ts';
import { shortenViaSymlink } from '../../src/hypervisors/host/short-path.ts';

const HOST = fileURLToPath(new URL('./stopping-host.js', import.meta.url));

for (const kind of ['memory', 'direct', 'stream', 'disk']) {
  test(`a process exits by itself after its nodes are stopped during a migration (${kind})`, () => {
    // Make the data directory paths longer than a Unix socket's path may be.
    const directory = mkdtempSync(join(tmpdir(), 'dwcp-stop-'.repeat(12)));
    const run = spawnSync(process.execPath, [HOST, directory, kind], {
      encoding: 'utf8',
      timeout: 120_000,
    });
    killVms(directory);
    for (const id of ['a', 'b']) {
      const link = shortenViaSymlink(join(directory, id, 'data'), '');
      killVms(link);
      rmSync(link);
    }
    rmSync(directory, { recursive: true, force: true });
    assert.deepEqual([run.status, run.stdout], [0, 'ERR_DWCP_CLOSED\n'], run.stderr);
  });
}
