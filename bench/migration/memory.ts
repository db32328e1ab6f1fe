/** One move of a memory guest between two agents that are processes of their own. */
import { join } from 'node:path';
import type { MigrationReceipt } from '../../src/api.ts';
import { type DemoCluster, startDemoCluster } from '../../src/lab/cluster.ts';
import { withCleanUp } from '../../src/lab/interruption.ts';
import { assert } from '../../src/util/assert.ts';
import { clientOf, linked, removeVm } from '../cluster.ts';
import { GuestProbe } from './probe.ts';

export interface MemoryCell {
  readonly memoryBytes: number;
  /** Distinct pages per second times the page size, uniform over the whole region. */
  readonly dirtyBytesPerSec: number;
}

export interface MemoryMigration {
  /** Longest gap between two operations from the request to the end, as the workload's clock saw it. */
  readonly downtimeMs: number;
  /** The time from the request until the guest runs at its destination. */
  readonly untilRunningMs: number;
  /** The time until the memory was verified and the source copy destroyed. */
  readonly totalMs: number;
  readonly rounds: number;
  readonly rawBytes: number;
  readonly dirtyBytesPerSec: {
    readonly before: number;
    readonly during: number;
    readonly after: number;
  };
}

const SETTLE_MS = 500;
/**
 * A guest that writes less than this share of the requested rate lacked CPU, so the run is not
 * valid.
 */
const STARVED_SHARE = 0.9;

export async function withCluster<T>(work: (cluster: DemoCluster) => Promise<T>): Promise<T> {
  // One host's loopback is trusted. Encryption has a bench of its own.
  const cluster = await startDemoCluster({ settings: { link: { encryption: 'off' } } });
  return withCleanUp(
    () => cluster.stop(),
    async () => {
      await linked(cluster);
      return await work(cluster);
    },
  );
}

export function isStarved(cell: MemoryCell, migration: MemoryMigration): boolean {
  return migration.dirtyBytesPerSec.during < STARVED_SHARE * cell.dirtyBytesPerSec;
}

/** Rejects with the migration's error when the guest did not move. */
export async function migrateMemoryGuest(
  cluster: DemoCluster,
  name: string,
  cell: MemoryCell,
): Promise<MemoryMigration> {
  const source = clientOf(cluster, 'a');
  // No zero pages: they cost nothing on the wire and would flatter the figures.
  const { memoryBytes, dirtyBytesPerSec } = cell;
  await source.startGuest('memory', name, { memoryBytes, dirtyBytesPerSec, zeroShare: 0 });
  try {
    return await migrateStartedGuest(cluster, name);
  } finally {
    await removeVm(cluster, name);
  }
}

async function migrateStartedGuest(cluster: DemoCluster, name: string): Promise<MemoryMigration> {
  const atSource = await GuestProbe.open(dataDir(cluster, 'a'), name);
  try {
    const before = await atSource.rateOver(SETTLE_MS);
    await atSource.resetGap();
    const { receipt, untilRunningMs, during } = await watchedMigration(cluster, name, atSource);
    const atTarget = await GuestProbe.open(dataDir(cluster, 'b'), name);
    try {
      const after = await atTarget.rateOver(SETTLE_MS);
      const { longestGapUs, invariantHeld } = await atTarget.report();
      assert(invariantHeld, 'the guest arrived with its accounts in order');
      return {
        downtimeMs: longestGapUs / 1000,
        untilRunningMs,
        totalMs: receipt.totalMs,
        rounds: receipt.rounds,
        rawBytes: receipt.rawBytes,
        dirtyBytesPerSec: { before, during, after },
      };
    } finally {
      atTarget.close();
    }
  } finally {
    atSource.close();
  }
}

async function watchedMigration(
  cluster: DemoCluster,
  name: string,
  probe: GuestProbe,
): Promise<{ receipt: MigrationReceipt; untilRunningMs: number; during: number }> {
  let isStopped = false;
  let untilRunningMs: number | null = null;
  const startedAt = performance.now();
  const during = probe.rateUntil(() => isStopped);
  try {
    const receipt = await clientOf(cluster, 'a').migrate(name, { to: 'b' }, ({ phase }) => {
      if (phase !== 'preflight' && phase !== 'precopy') isStopped = true;
      if (phase === 'verifying' || phase === 'completed')
        untilRunningMs ??= performance.now() - startedAt;
    });
    assert(receipt.verified === true, 'the memory that landed is the memory that was frozen');
    return { receipt, untilRunningMs: untilRunningMs ?? receipt.totalMs, during: await during };
  } finally {
    isStopped = true;
    await during;
  }
}

function dataDir(cluster: DemoCluster, node: string): string {
  return join(cluster.directory, node, 'data');
}
