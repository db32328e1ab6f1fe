import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { test } from 'node:test';

const MODULE = new URL('../../src/cli/agent-heap.js', import.meta.url).href;

const PROGRAM = `
  import { setImmediate } from 'node:timers/promises';
  import { runInNewContext } from 'node:vm';
  import { prepareAgentHeap } from ${JSON.stringify(MODULE)};
  const garbage = new WeakRef({});
  await setImmediate();
  prepareAgentHeap();
  console.log(JSON.stringify([garbage.deref() ?? null, typeof gc, runInNewContext('typeof gc')]));
`;

test("preparing the agent's heap collects garbage, and leaves no gc function behind", () => {
  const args = ['--input-type=module', '--eval', PROGRAM];
  const printed = execFileSync(process.execPath, args, { encoding: 'utf8' });
  assert.deepEqual(JSON.parse(printed), [null, 'undefined', 'undefined']);
});
