/** `dwcp demo --guest qemu --disk`: a Linux guest migrates with its disk, there and back. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import type { DemoResult } from '../../src/cli/demo/scenario.ts';

const DWCP = fileURLToPath(new URL('../../../bin/dwcp.js', import.meta.url));

test('the demo migrates and verifies a disk, and migrates it back with less than half the bytes', async (t) => {
  const { stdout } = await promisify(execFile)(
    process.execPath,
    [DWCP, 'demo', '--guest', 'qemu', '--disk', '--json'],
    { env: { ...process.env, DWCP_NO_SETUP: '1' }, signal: t.signal },
  );
  const { verified, workload, disks, back } = JSON.parse(stdout) as DemoResult;
  assert.ok(back !== null, stdout);
  assert.deepEqual([verified, back.verified, workload.invariantHeld], [true, true, true], stdout);
  for (const moved of [disks, back.disks]) {
    assert.deepEqual(
      moved.map(({ name, verified }) => ({ name, verified })),
      [{ name: 'vda', verified: true }],
    );
  }
  const [thereBytes = 0, backBytes = 0] = [disks[0]?.wireBytes, back.disks[0]?.wireBytes];
  t.diagnostic(`the disk took ${thereBytes} bytes there and ${backBytes} back`);
  // A slow machine adds rounds to both moves, and each round resends up to the 4 MiB that the guest writes to.
  assert.ok(backBytes < thereBytes / 2, stdout);
});
