/** The firmware guest under this machine's own KVM, with kvmclock. `npm run test:kvm-firmware` migrates it 200 times. */
import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, type TestContext, test } from 'node:test';
import { whyNoKvm } from '../../src/cli/demo/kvm-trial.ts';
import type { MigrateOptions, MigrationReceipt, StartNodeOptions } from '../../src/index.ts';
import { buildFirmwareGuest } from '../../src/lab/firmware-guest.ts';
import { fetchDemoQemu } from '../../src/lab/linux-guest.ts';
import { saveNodeKeys } from './node-keys.ts';
import { TwoNodes } from './two-nodes.ts';

const MIGRATIONS = Number(process.env['DWCP_KVM_MIGRATIONS'] ?? 6);
const MIB = 2 ** 20;
/** In the KVM lab one emulated CPU runs everything, and a busy guest would starve the nodes. */
const { electionMs, ...SIZE } =
  process.env['LAB_EXCHANGE'] === undefined
    ? { memoryBytes: 32 * MIB, dirtyBytesPerSec: 50 * MIB, ticksPerSec: 50, electionMs: 1_000 }
    : { memoryBytes: 8 * MIB, dirtyBytesPerSec: MIB, ticksPerSec: 2, electionMs: 5_000 };
const PAGES = SIZE.memoryBytes / 4096;
/** After so many ticks the guest has checked every one of its pages. */
const LAP_TICKS = (SIZE.memoryBytes / SIZE.dirtyBytesPerSec) * SIZE.ticksPerSec;

const directoryPath = mkdtempSync(join(tmpdir(), 'dwcp-kvm-'));
after(() => rmSync(directoryPath, { recursive: true }));
const qemu = await fetchDemoQemu();
const noKvm = await whyNoKvm(qemu);
const skip = noKvm !== null && `no usable KVM: ${noKvm}`;
const args = await buildFirmwareGuest(join(directoryPath, 'firmware.bin'), SIZE);
await saveNodeKeys(directoryPath);

async function withVm(t: TestContext, settings: Partial<StartNodeOptions> = {}): Promise<TwoNodes> {
  const directory = mkdtempSync(join(directoryPath, 'nodes-'));
  const nodes = await TwoNodes.start({
    directory,
    keys: directoryPath,
    qemu,
    electionMs,
    settings,
  });
  t.after(() => nodes.stop());
  await nodes.startVm(args);
  await nodes.countsOn(1);
  assert.ok(nodes.console.lines.has('kvmclock'), 'KVM wrote both clock records');
  return nodes;
}

async function migrated(
  nodes: TwoNodes,
  options: Partial<MigrateOptions> = {},
): Promise<MigrationReceipt> {
  const receipt = await nodes.migrate({ verify: 'strict', maxDowntimeMs: 10_000, ...options });
  const { verified, comparedPages, differentPages } = receipt;
  assert.deepEqual(
    { verified, differentPages },
    { verified: options.allowPostcopy ? null : true, differentPages: 0 },
  );
  // QEMU's stream also carries the firmware's pages.
  assert.ok(comparedPages >= PAGES, `${comparedPages} pages were compared`);
  await nodes.countsOn(2);
  return receipt;
}

test(`a KVM VM with kvmclock migrates on the direct path ${MIGRATIONS} times, and strict verification finds no difference`, {
  skip,
}, async (t) => {
  const nodes = await withVm(t);
  for (let count = 1; count <= MIGRATIONS; count += 1) {
    const { memory, memoryReason } = await migrated(nodes);
    assert.deepEqual([memory, memoryReason], ['direct', null]);
    // After a failure, this tells how far the run got, and whether it was slowing down.
    if (count % 10 === 0)
      t.diagnostic(`${count} migrations after ${Math.round(process.uptime())} s`);
  }
  await nodes.countsOn(LAP_TICKS);
});

test("a KVM VM with shared RAM migrates through QEMU's migration stream, and then on the direct path again", {
  skip,
}, async (t) => {
  const nodes = await withVm(t);
  // Allowing post-copy selects QEMU's stream.
  assert.equal((await migrated(nodes, { allowPostcopy: true, verify: 'after' })).memory, 'stream');
  assert.equal((await migrated(nodes)).memory, 'direct');
  await nodes.countsOn(LAP_TICKS);
});

test("with directUnderKvm off, a KVM VM migrates through QEMU's migration stream, and the reason names the setting", {
  skip,
}, async (t) => {
  const nodes = await withVm(t, { directUnderKvm: false });
  const { memory, memoryReason } = await migrated(nodes);
  assert.equal(memory, 'stream');
  assert.match(memoryReason ?? '', /migrations\.directUnderKvm is set to false/);
  await nodes.countsOn(LAP_TICKS);
});
