/** Runs inside the KVM lab, for nesting.long.test.ts, and fails by its exit status. */
import assert from 'node:assert/strict';
import { mkdtempSync, openSync, readFileSync, writeSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { sharedFiles } from '../../../src/hypervisors/qemu/memory.ts';
import { TwoNodes } from '../../kvm/two-nodes.ts';

/** See scripts/guests/rewriter.S. */
const NEST_REQUEST = 0x8000;
const OPTIONS = { verify: 'after', maxDowntimeMs: 20_000 } as const;

const keys = process.env['LAB_EXCHANGE'] ?? '';
const qemu = JSON.parse(readFileSync(join(keys, 'qemu.json'), 'utf8'));
const args = [
  ...['-machine', 'q35', '-accel', 'kvm', '-cpu', 'host', '-m', '8M', '-nodefaults', '-no-reboot'],
  ...['-display', 'none', '-serial', 'file:@RUN@/serial', '-bios', join(keys, 'firmware.bin')],
];
const directory = mkdtempSync(join(tmpdir(), 'nodes-'));
const nodes = await TwoNodes.start({ directory, keys, qemu, electionMs: 10_000 });

async function migrates(reason: RegExp): Promise<void> {
  const { memory, memoryReason, differentPages } = await nodes.migrate(OPTIONS);
  console.log(`${memory}, ${differentPages} pages differ: ${memoryReason}`);
  assert.match(memoryReason ?? memory ?? '', reason);
  assert.equal(differentPages, 0);
  await nodes.countsOn(2);
}

try {
  await nodes.startVm(args);
  await nodes.countsOn(1);
  await migrates(/^direct$/);

  const held = nodes.migrate({ ...OPTIONS, hold: true });
  const holding = () => nodes.owner.migrations().find(({ hold }) => hold?.isHolding);
  await nodes.until('the migration is held', () => holding() !== undefined);
  const { migrationId } = holding() ?? assert.fail();
  const ram = sharedFiles(nodes.pid)[0] ?? assert.fail();
  writeSync(openSync(ram.path, 'r+'), 'y', NEST_REQUEST);
  await nodes.until('the nested guest runs', () => nodes.console.lines.has('nested'));
  await Promise.allSettled([nodes.owner.cutover(migrationId), held]);
  await assert.rejects(held, /has run nested guests/);
  await nodes.countsOn(2);

  await migrates(/has run nested guests/);
  // This QEMU was loaded inside the nested guest, and has never entered it.
  await migrates(/has run nested guests/);
} finally {
  await nodes.stop();
}
