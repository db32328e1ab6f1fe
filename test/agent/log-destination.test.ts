import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { openSync } from 'node:fs';
import { test } from 'node:test';

/** Logs 10 MB, and exits with 0 if no more than a fraction of it is still waiting. */
const PROGRAM = `
  import { logDestination } from '${new URL('../../src/agent/log/destination.js', import.meta.url)}';
  const log = logDestination('json');
  for (let line = 0; line < 1000; line += 1) {
    log.write('x'.repeat(10_000));
    await new Promise(setImmediate);
  }
  process.exit(process.stderr.writableLength < 2e6 ? 0 : 3);`;

for (const output of ['a full disk', 'a closed pipe', 'a reader that has stalled']) {
  test(`logging to ${output} neither ends nor blocks the agent`, async () => {
    const stderr = output === 'a full disk' ? openSync('/dev/full', 'w') : 'pipe';
    const child = spawn(process.execPath, ['--input-type=module', '-e', PROGRAM], {
      stdio: ['ignore', 'ignore', stderr],
      timeout: 30_000,
    });
    if (output === 'a closed pipe') child.stderr?.destroy();
    assert.deepEqual(await once(child, 'exit'), [0, null]);
  });
}
