import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { test } from 'node:test';

const MODULE = new URL('../../src/lab/interruption.js', import.meta.url);

for (const [moment, cleanUp, work] of [
  ['makes the work fail', '', 'await interrupt(); throw new Error();'],
  ['arrives during the cleanup', 'await interrupt();', ''],
]) {
  test(`cleanup runs once and to completion when a signal ${moment}`, () => {
    const script = `
      import { withCleanUp } from ${JSON.stringify(MODULE)};
      const interrupt = async () => process.emit('SIGTERM');
      await withCleanUp(
        async () => { ${cleanUp} await new Promise(setImmediate); console.log('clean'); },
        async () => { ${work} },
      );`;
    const { status, stdout } = spawnSync(process.execPath, ['--input-type=module', '-e', script]);
    assert.deepEqual([status, String(stdout)], [130, 'clean\n']);
  });
}
