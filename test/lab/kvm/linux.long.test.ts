/**
 * Migrates Linux under real KVM on the direct path. This file sets up and checks the results, and
 * migrations.ts runs inside the lab.
 */
import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { test } from 'node:test';
import { checkout } from '../../../src/util/checkout.ts';
import { saveNodeKeys } from '../../kvm/node-keys.ts';
import type { Observed, Plan } from './migrations.ts';

const MIGRATIONS = Number(process.env['DWCP_KVM_MIGRATIONS'] ?? 10);
const MEMORY_MIB = 128;
const PAGES = MEMORY_MIB * 256;

function script<T>(...args: readonly string[]): T {
  return JSON.parse(execFileSync(process.execPath, args, { cwd: checkout, encoding: 'utf8' })) as T;
}

function planned(): Plan {
  const { binary, args, env } = script<Plan['qemu']>('scripts/qemu.mjs');
  const { kernel, initrd } = script<Plan>('scripts/guests/linux.mjs', 'kvm-reader');
  const migrations = Array.from({ length: MIGRATIONS }, (_, at) => ({
    verify: at < MIGRATIONS / 2 ? ('after' as const) : ('strict' as const),
    maxDowntimeMs: 20_000,
  }));
  return { qemu: { binary, args, env }, kernel, initrd, memoryMib: MEMORY_MIB, migrations };
}

test(`Linux under KVM with 2 vCPUs, vhost-net and a slow uncached disk migrates on the direct path ${MIGRATIONS} times, and no page differs`, async (t) => {
  const exchange = mkdtempSync(join(tmpdir(), 'dwcp-kvm-lab-'));
  t.after(() => rmSync(exchange, { recursive: true }));
  await saveNodeKeys(exchange);
  writeFileSync(join(exchange, 'plan.json'), JSON.stringify(planned()));
  const command = [process.execPath, 'dist/test/lab/kvm/migrations.js'];
  const lab = spawn(
    process.execPath,
    [join(checkout, 'dist/test/lab/kvm/lab.js'), '--exchange', exchange, '--', ...command],
    { stdio: ['ignore', 'pipe', 'inherit'] },
  );
  t.after(() => lab.kill());
  const closed = once(lab, 'close');
  let count = 0;
  for await (const line of createInterface({ input: lab.stdout })) {
    const { receipt, ...vm } = JSON.parse(line) as Observed;
    const { memory, rounds, comparedPages, differentPages, verified, totalMs } = receipt;
    count += 1;
    console.log(
      `migration ${count}: ${memory}, ${rounds} rounds, ${(totalMs / 1000).toFixed(0)} s, ` +
        `${differentPages} of ${comparedPages} pages differ`,
    );
    assert.equal(memory, 'direct', receipt.memoryReason ?? '');
    assert.equal(differentPages, 0, `${differentPages} pages differ after migration ${count}`);
    assert.deepEqual({ verified, comparedPages }, { verified: true, comparedPages: PAGES });
    assert.deepEqual(vm, { kvmVcpus: 2, hasVhostThread: true, guestSeesTwoCpus: true });
  }
  assert.deepEqual(await closed, [0, null], 'the lab failed, and its output above says why');
  assert.equal(count, MIGRATIONS);
});
