/** examples/three-hosts.mjs starts three agents and a VM that can be adopted and migrated. */
import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { until } from '../util/until.ts';

const checkout = fileURLToPath(new URL('../../../', import.meta.url));
const env = { ...process.env, DWCP_NO_SETUP: '1' };
/** The nine ports lie below those that `freePorts` and the kernel give to other tests. */
const PORT = 9_500 + 9 * (process.pid % 50);

test('the three-hosts example migrates its VM, and removes its directory on exit', async (context) => {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-three-hosts-'));
  context.after(() => rmSync(directory, { recursive: true, force: true }));
  const directoryPath = join(directory, 'three-hosts');
  const example = spawn(
    process.execPath,
    [join(checkout, 'examples/three-hosts.mjs'), directoryPath, String(PORT)],
    { env, stdio: ['ignore', 'pipe', 'inherit'] },
  );
  const ended = once(example, 'exit');
  try {
    await Promise.race([once(example.stdout, 'data'), ended]);
    assert.equal(example.exitCode, null);
    const dwcp = (...args: readonly string[]) => {
      const config = ['--json', '--config', join(directoryPath, 'host-a.yaml')];
      const bin = join(checkout, 'bin/dwcp.js');
      return execFileSync(process.execPath, [bin, ...args, ...config], { env, encoding: 'utf8' });
    };
    // The example waits only for its agents, not for QEMU.
    await until(() => existsSync(join(directoryPath, 'vm1.qmp')), 'QEMU listens');
    dwcp('vm', 'adopt', 'vm1', '--qmp', join(directoryPath, 'vm1.qmp'));
    const lines = dwcp('migrate', 'vm1', '--to', 'host-b').trim().split('\n');
    const { receipt } = JSON.parse(lines.at(-1) ?? '') as { receipt: { verified: boolean } };
    assert.equal(receipt.verified, true);
  } finally {
    example.kill();
    await ended;
  }
  assert.equal(example.exitCode, 0);
  assert.equal(existsSync(directoryPath), false);
});
