/**
 * Runs two seeds of `npm run kills:disks` in which agents die after freezing a VM that migrates
 * with a raw disk.
 */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';

const KILLS = fileURLToPath(new URL('./kills.js', import.meta.url));

test('a guest reads every disk block intact after agents are killed once the VM is frozen for switchover', async (t) => {
  const { exitCode, stdout, output } = await new Promise<{
    exitCode: number | null;
    stdout: string;
    output: string;
  }>((resolve) => {
    const args = [KILLS, '18', '19', 'raw'];
    const child = execFile(process.execPath, args, { signal: t.signal }, (_, stdout, stderr) =>
      resolve({ exitCode: child.exitCode, stdout, output: stdout + stderr }),
    );
  });
  t.diagnostic(stdout);
  assert.equal(exitCode, 0, output);
  // Adding a victim or step to kills.ts changes what each seed does, so these seeds must then be
  // chosen again.
  assert.match(stdout, /^seed 18: .* both agents lost before destroySource: /m);
  assert.match(stdout, /^seed 19: .* source lost after freeze: /m);
  assert.match(
    stdout.trimEnd().split('\n').at(-1) ?? '',
    /^seeds 18 to 19, raw: (1 moved, 1|2 moved, 0) stayed, no bad block$/,
  );
});
