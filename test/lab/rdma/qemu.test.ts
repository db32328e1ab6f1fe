/** Zero-copy RDMA of a real QEMU, whose guest keeps rewriting and checking its memory. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { promisify } from 'node:util';
import { fetchDemoQemu, runScript } from '../../../src/lab/linux-guest.ts';
import { checkout } from '../../../src/util/checkout.ts';
import { saveNodeKeys } from '../../kvm/node-keys.ts';
import { withMemlock } from '../../rdma/device.ts';
import type { MigratedQemu, QemuPlan } from './qemu-migration.ts';

const HERE = join(checkout, 'dist/test/lab/rdma');
const LIMIT_SEC = 570;
const MIB = 2 ** 20;
const RAM_BYTES = 256 * MIB;
const DATA_BYTES = 32 * MIB;
/** For both nodes together. Their two ring buffers take half of it. */
const MEMLOCK_BYTES = 16 * MIB;
const PAGES = DATA_BYTES / 4096;
const PAGES_PER_TICK = 64;

test('a QEMU with more data than the memlock limit migrates zero-copy, and its RAM stays sparse', {
  timeout: LIMIT_SEC * 1500,
}, async (t) => {
  const exchange = mkdtempSync(join(tmpdir(), 'dwcp-rdma-'));
  t.after(() => rmSync(exchange, { recursive: true }));
  await saveNodeKeys(exchange);
  const firmware = join(exchange, 'firmware.bin');
  const symbols = [`PAGES=${PAGES}`, `PAGES_PER_TICK=${PAGES_PER_TICK}`, 'TICKS_PER_SEC=4'];
  await runScript('guests/counter.mjs', firmware, 'rewriter', ...symbols, 'NO_KVMCLOCK=1');
  const plan: QemuPlan = {
    qemu: await fetchDemoQemu(),
    args: [
      ...['-machine', 'q35', '-accel', 'tcg', '-m', `${RAM_BYTES / MIB}M`, '-nodefaults'],
      ...['-display', 'none', '-no-reboot', '-serial', 'file:@RUN@/serial', '-bios', firmware],
    ],
    ramBytes: RAM_BYTES,
    lapTicks: PAGES / PAGES_PER_TICK,
  };
  const lab = [join(HERE, 'lab.js'), '--limit', `${LIMIT_SEC}`, '--exchange', exchange, '--'];
  const command = ['node', join(HERE, 'qemu-migration.js'), JSON.stringify(plan)];
  const { stdout } = await promisify(execFile)(
    process.execPath,
    [...lab, ...withMemlock(MEMLOCK_BYTES), ...command],
    { env: { ...process.env, DWCP_NO_SETUP: '1', DWCP_LAB_KERNEL: 'recent' } },
  );
  console.log(`qemu: ${stdout}`);
  const migrations = JSON.parse(stdout) as readonly MigratedQemu[];
  assert.equal(migrations.length, 2);
  for (const { receipt, rdma, allocatedBytes } of migrations) {
    const { memory, transport, verified, differentPages } = receipt;
    assert.deepEqual([memory, transport, verified, differentPages], ['direct', 'rdma', true, 0]);
    assert.equal(rdma?.directFallback, '');
    assert.ok(rdma.directLandedBytes >= 0.95 * DATA_BYTES, 'the data went zero-copy');
    // Where RAM has huge pages, the data is rounded up to them.
    assert.ok(allocatedBytes >= DATA_BYTES && allocatedBytes < DATA_BYTES + 16 * MIB);
  }
});
