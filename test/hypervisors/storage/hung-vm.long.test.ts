/** A process whose storage hangs is told from one whose storage answers. */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { closeSync, mkdtempSync, openSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { findHungStorage } from '../../../src/hypervisors/process/hung-storage.ts';
import { readStat } from '../../../src/hypervisors/process/stat.ts';
import { hangMount } from '../../util/hung-mount.ts';
import { until } from '../../util/until.ts';

function storageFor(t: TestContext): { readonly directory: string; readonly hang: () => void } {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-hung-vm-'));
  let heal = (): void => {};
  t.after(() => {
    heal();
    rmSync(directory, { recursive: true });
  });
  const hang = (): void => {
    heal = hangMount(directory);
  };
  return { directory, hang };
}

function start(t: TestContext, command: string, argument: string, output?: number): number {
  const child = spawn(command, [argument], { stdio: ['ignore', output ?? 'ignore', 'ignore'] });
  t.after(() => child.kill('SIGKILL'));
  return child.pid ?? assert.fail();
}

test('a file server that does not answer is found, although the process does not use it', async (t) => {
  const { directory, hang } = storageFor(t);
  const disk = openSync(join(directory, 'disk'), 'w');
  const pid = start(t, 'sleep', '600', disk);
  closeSync(disk);
  assert.equal(await findHungStorage(pid), null);
  hang();
  assert.match((await findHungStorage(pid)) ?? '', /dwcp-hung-vm-.* does not answer/);
});

test('a call that never returns is found, although no open file tells of it', async (t) => {
  const { directory, hang } = storageFor(t);
  hang();
  const pid = start(t, 'cat', join(directory, 'disk'));
  await until(() => readStat(`/proc/${pid}/stat`)?.state === 'D', 'it is blocked');
  assert.equal(await findHungStorage(pid), `its thread ${pid} is blocked in the kernel`);
});
