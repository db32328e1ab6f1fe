/** A real nested guest under KVM. This file sets up, and nesting.ts runs inside the lab. */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { checkout } from '../../../bench/harness.ts';
import { demoQemu, runScript } from '../../../src/cli/demo/linux-guest.ts';
import { saveNodeKeys } from '../../kvm/node-keys.ts';

test('a nested guest aborts a held direct migration, and then keeps its VM on the stream', async (t) => {
  const exchange = mkdtempSync(join(tmpdir(), 'dwcp-kvm-lab-'));
  t.after(() => rmSync(exchange, { recursive: true }));
  await saveNodeKeys(exchange);
  const symbols = ['PAGES=256', 'PAGES_PER_TICK=8', 'TICKS_PER_SEC=2', 'NESTS=1'];
  await runScript('guests/counter.mjs', join(exchange, 'firmware.bin'), 'rewriter', ...symbols);
  writeFileSync(join(exchange, 'qemu.json'), JSON.stringify(await demoQemu()));
  const command = [process.execPath, 'dist/test/lab/kvm/nesting.js'];
  const args = [
    join(checkout, 'dist/test/lab/kvm/lab.js'),
    '--exchange',
    exchange,
    '--',
    ...command,
  ];
  const lab = spawn(process.execPath, args, { stdio: ['ignore', 'inherit', 'inherit'] });
  t.after(() => lab.kill());
  assert.deepEqual(await once(lab, 'close'), [0, null], 'the output above says why the lab failed');
});
