/**
 * The hardest memory to migrate: pages that a disk writes directly, bypassing the page cache, and
 * that nothing else touches.
 */

import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import type { MigrationReceipt } from '../../../src/api.ts';
import { isAlive } from '../../../src/hypervisors/process/control.ts';
import { AgentOwnedRam } from '../../../src/hypervisors/qemu/direct/own-ram.ts';
import { findRam, trackRam } from '../../../src/hypervisors/vmm/direct/ram-files.ts';
import { launchQemu, openQmp } from '../../../src/hypervisors/vmm/launch.ts';
import { prepareLinuxVm } from '../../../src/lab/linux-guest.ts';
import { TickWatch } from '../../../src/lab/tick-watch.ts';
import { kill } from '../../hypervisors/kill.ts';
import { isGate } from '../../util/gate.ts';
import { startSeparateCluster } from '../../util/separate-hosts.ts';
import { until } from '../../util/until.ts';
import { readerDisk } from './reader-disk.ts';

const MEMORY_BYTES = 192 * 2 ** 20;
const PAGES = MEMORY_BYTES / 4096;
/** Fifty moves take two minutes, so CI asks for them in its last stage. */
const MIGRATION_COUNT = Number(process.env['DWCP_READER_MOVES'] ?? 6);
const ACCEL = process.env['DWCP_READER_ACCEL'];
const TRACKINGS = isGate ? 200 : 1_000;

const directory = mkdtempSync(join(tmpdir(), 'dwcp-reader-'));
after(() => rmSync(directory, { recursive: true, force: true }));

async function reader() {
  const { qemu, args } = await prepareLinuxVm('reader', MEMORY_BYTES, '');
  return {
    qemu,
    args: args.map((arg, at) => (args[at - 1] === '-accel' ? (ACCEL ?? arg) : arg)),
  };
}

test(`a VM that constantly reads its disk with direct I/O migrates ${MIGRATION_COUNT} times, and no page differs`, async () => {
  const { qemu, args } = await reader();
  const disk = readerDisk(join(directory, 'moved.raw'));
  const cluster = await startSeparateCluster({
    settings: { qemu, link: { mode: 'datacenter' } },
  });
  const watch = new TickWatch(cluster.dataDirs);
  try {
    const [a, b] = [cluster.clients.get('a'), cluster.clients.get('b')];
    assert.ok(a !== undefined && b !== undefined);
    await a.startGuest('qemu', 'vm', { args: [...args, ...disk] });
    await watch.ready();
    for (let migrationIndex = 0; migrationIndex < MIGRATION_COUNT; migrationIndex += 1) {
      // On a busy machine, the emulated guest dirties too much memory for a shorter downtime.
      const options = { to: migrationIndex % 2 === 0 ? 'b' : 'a', maxDowntimeMs: 3_000 };
      const from = migrationIndex % 2 === 0 ? a : b;
      const receipt: MigrationReceipt = await from.migrate('vm', options, () => {});
      assert.equal(receipt.memory, 'direct', receipt.memoryReason ?? '');
      assert.deepEqual([receipt.comparedPages, receipt.differentPages], [PAGES, 0]);
      watch.report();
      assert.equal(watch.fault, null, `after move ${migrationIndex + 1}`);
    }
  } finally {
    watch.close();
    await cluster.stop();
  }
});

test(`a QEMU with an iothread and a busy disk survives starting and stopping write tracking ${TRACKINGS} times`, async () => {
  const { qemu, args } = await reader();
  const ram = new AgentOwnedRam([...args, ...readerDisk(join(directory, 'tracked.raw'))]);
  const runDirectory = join(directory, 'qemu-guests', 'vm');
  const running = await launchQemu(qemu, ram.args, runDirectory, '', ram.descriptors);
  ram.close();
  const watch = new TickWatch([directory]);
  try {
    await watch.ready();
    const qmp = await openQmp({ path: running.qmpPath, onEvent: () => {}, onClose: () => {} });
    const found = await findRam(qmp, running.process.pid);
    qmp.close();
    assert.ok('files' in found);
    for (let times = 0; times < TRACKINGS; times += 1) {
      const { region, tracker } = trackRam(running.process.pid, found.files);
      tracker.close();
      region.close();
      // Let QEMU's threads run in between, from wherever they were interrupted.
      await new Promise((resolve) => setImmediate(resolve));
    }
    const { operations } = watch.report();
    await until(() => watch.report().operations > operations + 5, 'the guest counts on');
    assert.equal(watch.fault, null);
    assert.ok(isAlive(running.process));
  } finally {
    watch.close();
    await kill(running.process);
  }
});
