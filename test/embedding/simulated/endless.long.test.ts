/** Code that never lets simulated time advance must not hang a test. */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { test } from 'node:test';
import { runToEnd, violationOf } from './agents.ts';

async function promiseJobs(): Promise<void> {
  for (;;) await Promise.resolve().catch(() => {});
}

function ticks(): void {
  process.nextTick(ticks);
}

for (const agent of [promiseJobs, ticks]) {
  test(`an endless chain of ${agent.name} fails the simulation run, and the next run works`, async () => {
    assert.equal((await violationOf(agent))?.checker, 'endless-loop');
    await runToEnd((_, { sleep }) => sleep(1));
  });
}

test('an endless await loop that the simulator cannot interrupt exits the process with an explanation', () => {
  const script = `const { simulateCluster } = await import(process.argv[1]);
    await simulateCluster({ hosts: 1, seed: 1, agent: async () => { for (;;) await null; } });`;
  const sim = new URL('../../../sim/index.js', import.meta.url).href;
  const { status, stderr } = spawnSync(process.execPath, [
    '--input-type=module',
    '-e',
    script,
    sim,
  ]);
  assert.equal(status, 1);
  assert.match(String(stderr), /time cannot advance/);
});
