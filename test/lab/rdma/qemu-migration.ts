/**
 * Runs inside the lab: migrates a QEMU there and back over RDMA, and prints a `MigratedQemu` for
 * each way. $LAB_EXCHANGE holds the nodes' keys, and the argument is a `QemuPlan`.
 */
import { mkdtempSync, readdirSync, statSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { MigrationReceipt } from '../../../src/index.ts';
import type { BulkRdmaCounters } from '../../../src/ports/rdma.ts';
import type { QemuBinary } from '../../../src/ports/vmm/host.ts';
import { TwoNodes } from '../../kvm/two-nodes.ts';

export interface QemuPlan {
  readonly qemu: QemuBinary;
  readonly args: readonly string[];
  readonly ramBytes: number;
  /** After so many ticks the guest has checked every one of its pages. */
  readonly lapTicks: number;
}

export interface MigratedQemu {
  readonly receipt: MigrationReceipt;
  /** The destination's counters. */
  readonly rdma: BulkRdmaCounters | undefined;
  /** How much of the destination's RAM is not a hole. */
  readonly allocatedBytes: number;
}

function allocatedBytesOf(pid: number, ramBytes: number): number {
  const files = readdirSync(`/proc/${pid}/fd`).map((fd) =>
    statSync(`/proc/${pid}/fd/${fd}`, { throwIfNoEntry: false }),
  );
  return (files.find((file) => file?.size === ramBytes)?.blocks ?? 0) * 512;
}

const { qemu, args, ramBytes, lapTicks } = JSON.parse(process.argv[2] ?? '') as QemuPlan;
const nodes = await TwoNodes.start({
  directory: mkdtempSync(join(tmpdir(), 'dwcp-')),
  keys: process.env['LAB_EXCHANGE'] ?? '',
  host: process.env['LAB_ADDRESS'] ?? '',
  qemu,
  electionMs: 5000,
  settings: {
    transport: 'rdma',
    requireTransport: true,
    encryption: 'off',
    streams: 1,
    chunkBytes: 2 ** 18,
    windowBytes: 2 ** 20,
  },
});
try {
  await nodes.startVm(args);
  await nodes.countsOn(1);
  const migrations: MigratedQemu[] = [];
  for (let way = 0; way < 2; way += 1) {
    const receipt = await nodes.migrate({ verify: 'strict', maxDowntimeMs: 10_000 });
    const rdma = nodes.owner.peers()[0]?.rdma;
    migrations.push({ receipt, rdma, allocatedBytes: allocatedBytesOf(nodes.pid, ramBytes) });
  }
  await nodes.countsOn(lapTicks);
  console.log(JSON.stringify(migrations));
} finally {
  await nodes.stop();
}
