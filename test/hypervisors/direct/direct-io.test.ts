import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, constants, openSync, rmSync } from 'node:fs';
import { test } from 'node:test';
import { mayUseDirectIo } from '../../../src/hypervisors/vmm/direct/direct-io.ts';

async function judgeHolderOf(path: string, flags: number): Promise<boolean> {
  const fd = openSync(path, flags);
  const holder = spawn('cat', { stdio: ['pipe', 'pipe', 'ignore', fd] });
  closeSync(fd);
  try {
    holder.stdin?.write('started');
    await once(holder.stdout ?? holder, 'data');
    return mayUseDirectIo(holder.pid ?? 0, []);
  } finally {
    holder.kill();
  }
}

test('a process may use direct I/O if it has a file open with O_DIRECT or an unknown device, or cannot be inspected', async (t) => {
  assert.equal(await judgeHolderOf('/dev/null', constants.O_RDONLY), false);
  assert.equal(await judgeHolderOf('/dev/full', constants.O_RDONLY), true);
  assert.equal(mayUseDirectIo(0, []), true);

  const file = `/dev/shm/dwcp-direct-io-${process.pid}`;
  t.after(() => rmSync(file));
  assert.equal(await judgeHolderOf(file, constants.O_CREAT), false);
  const withDirect = await judgeHolderOf(file, constants.O_DIRECT).catch(() => null);
  if (withDirect === null) t.skip('a tmpfs has O_DIRECT only from Linux 6.6 on');
  else assert.equal(withDirect, true);
});
