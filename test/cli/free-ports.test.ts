import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { test } from 'node:test';
import { freePorts } from '../../src/lab/free-ports.ts';

/** Two random sets of this size would have about eleven ports in common. */
const COUNT = 490;

test('a port that was allocated but is not yet bound is not allocated to another process', async () => {
  const ours = await freePorts(COUNT);
  const module = new URL('../../src/lab/free-ports.js', import.meta.url);
  const program = `import('${module}').then((m) => m.freePorts(${COUNT})).then(JSON.stringify).then(console.log)`;
  const theirs = JSON.parse(execFileSync(process.execPath, ['-e', program], { encoding: 'utf8' }));
  assert.equal(new Set([...ours, ...theirs]).size, 2 * COUNT);
});
